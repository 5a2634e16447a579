name: shop11885
mode: sentinel
hosts: [local]
port: 11885
sentinel_port: 11888
failover: fast
drills: allowed
maxmemory: 200MiB
settings: {hz: 20}
backup: {to: /tmp/shop-43dee641-backups}
accounts:
  orders: {keys: ["orders:*"]}
