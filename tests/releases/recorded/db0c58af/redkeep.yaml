name: shop19540
mode: sentinel
hosts: [local]
port: 19540
sentinel_port: 19545
failover: fast
drills: allowed
maxmemory: 200MiB
settings: {hz: 20}
backup: {to: /tmp/shop-db0c58af-backups}
accounts:
  orders: {keys: ["orders:*"]}
