name: shop21530
mode: sentinel
hosts: [local]
port: 21530
sentinel_port: 21535
failover: fast
drills: allowed
backup: {to: /tmp/shop-backups}
