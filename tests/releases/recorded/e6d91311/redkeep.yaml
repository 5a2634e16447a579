name: shop15939
mode: sentinel
hosts: [local]
port: 15939
sentinel_port: 15942
failover: fast
drills: allowed
maxmemory: 200MiB
settings: {hz: 20}
backup: {to: /tmp/shop-e6d91311-backups}
accounts:
  orders: {keys: ["orders:*"]}
