name: shop21510
mode: sentinel
hosts: [local]
port: 21510
sentinel_port: 21515
failover: fast
drills: allowed
