name: shop16871
mode: sentinel
hosts: [local]
port: 16871
sentinel_port: 16874
failover: fast
drills: allowed
maxmemory: 200MiB
settings: {hz: 20}
backup: {to: /tmp/shop-72ac4f3b-backups}
accounts:
  orders: {keys: ["orders:*"]}
