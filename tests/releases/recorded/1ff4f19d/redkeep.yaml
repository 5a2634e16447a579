name: shop16881
mode: sentinel
hosts: [local]
port: 16881
sentinel_port: 16884
failover: fast
drills: allowed
maxmemory: 200MiB
settings: {hz: 20}
backup: {to: /tmp/shop-1ff4f19d-backups}
accounts:
  orders: {keys: ["orders:*"]}
