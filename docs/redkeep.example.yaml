# All keys of redkeep.yaml. Only mode and hosts are required; the comments give the defaults of the others.
# redkeep init writes a shorter file to start from. To have an editor check and complete the keys, run
# redkeep schema > redkeep.schema.json, and begin your file with this line:
#   # yaml-language-server: $schema=redkeep.schema.json
# docs/spelling.md lists other spellings that are accepted, and shows YAML anchors.

# Name of the deployment, also used for folders and services on the hosts. A lower-case letter, then at most 30 lower-case
# letters, digits and hyphens. It cannot be changed later. Default: main.
name: shop

# standalone: one primary, with replicas if you want; no automatic failover.
# sentinel:   one primary, its replicas, and Sentinels that promote a replica if the primary fails.
# cluster:    several primaries, each with a part of the keys and its own replicas.
mode: cluster

# The server software. Without `source`, the first apply chooses one, and the deployment keeps it (docs/engines.md).
engine:
  flavor: redis                   # redis | valkey
  # bundled: a server that Redkeep downloads once, and copies to the hosts, which need no internet.
  # package: from the distribution.     tarball: built on a host from sources.    binary: a server that you have.
  # repository: from the official signed apt or dnf repository of one series.
  source: package
  # mirror: https://mirror.example.com/valkey    # repository: a copy that the hosts can reach
  # fingerprint: "8A7E329444EBA7A083C8B884568774152429690D"    # repository: the only key that may sign it
  # version: "7.0.15"             # or "7.0", or the full version of a package, such as 5:7.0.15-1~deb12u1.
  #                               # Without `source`, any release: Redkeep builds it from the official archive
  # sha256: 98066f5363504b26c34dd20fbcc3c957990d764cdf42576c836fc021073f4341    # of that archive, if the official
  #                               # list of hashes cannot be reached
  # path: redis-7.2.6.tar.gz      # tarball: a source archive, relative to this file; binary: the server's
  #                               # absolute path on the hosts (on local, relative to this file too)
  # run_tests: true               # tarball: run the test suite of the sources after the build; needs tclsh

# Modules whose files you have installed on the hosts: docs/modules.md. A module cannot be removed. Default: none
# By name: json | search | bloom | timeseries; search not in a cluster. Any other file by its path.
# modules: [json, {path: /opt/modules/x.so, args: [LIMIT, 10]}]

shards: 3                         # primaries; more than 1 only in a cluster. Default: 3 in a cluster, else 1
replicas: 1                       # for each primary. Default: 1 in a cluster, 2 with sentinel, 0 standalone

# Memory limit of each server for its data. Units as in redis.conf: 2GiB and 2gb are 2 x 1024^3 bytes, 2g is 2 x 1000^3.
# auto: what the smallest host has the memory to hold, save, back up and restore (size.md). Default: no limit.
maxmemory: 2GiB
eviction: allkeys-lru             # which keys are deleted when memory is full (maxmemory-policy). Default: noeviction, writes fail

persistence: rdb+aof              # none | rdb | aof | rdb+aof. Default: rdb+aof
appendfsync: everysec             # always | everysec | no: when the append-only file is forced to disk

# Where the applications are. private: in the same private networks as the hosts. public: elsewhere, so each host needs a
# public address. Default: private.
clients: public

# Only for mode: sentinel. Number of Sentinels, each on its own host, and their port. Default: 3, 26379.
sentinels: 3
sentinel_port: 26379

allow_from:                       # clients that may connect. Default: all that the cloud's security group allows
  - 198.51.100.200
  - 198.51.100.0/25
bridges: [cni0, podman+]          # containers on these bridges may connect, like Docker's. + stands for any text. Default: []

# One address that survives failovers: a proxy at 127.0.0.1 of each application host (docs/endpoint.md). Not for a cluster.
# endpoint:                       # Default: none
#   port: 6379
#   containers: false             # true: also for Docker containers on these hosts, at host.docker.internal
#   hosts:                        # name, ssh, public and fingerprint as under hosts; or the name of one of those; or local
#     - {name: web-1, ssh: root@10.0.0.5}

# none is for applications that cannot send a password. It requires clients: private, and allow_from or endpoint.
auth: password                    # password | none
# none: Sentinels tell every client where the primary is, without a password. For applications that cannot send one.
sentinel_auth: password           # password | none

# The first apply generates all passwords and stores them on the hosts, readable by root only. To use a password of your
# own, write here where it comes from (never the password itself): an environment variable, or a command that prints it.
passwords:
  app: {env: SHOP_REDIS_PASSWORD}               # for applications; their user is "default"
  admin: {command: "pass show shop/redis-admin"}  # for Redkeep itself
  # replication: {env: SHOP_REDIS_REPLICATION}  # for replicas

# Commands, subcommands and categories that applications may use in addition, or may not use (docs/applications.md).
application:
  allow: ["client|kill", slowlog]
  deny: [flushall, "@scripting"]
  enabled: true                 # false: switches the user default off, so that only accounts can log in

# A user and a password for each application (docs/accounts.md).
accounts:
  orders:
    keys: ["orders:*"]          # default: all keys
    channels: ["orders:*"]      # default: the patterns of its keys
    allow: ["client|kill"]
    deny: [keys]
    # database: 1               # the only database that it can use; Valkey 9.1 or later, not in a Cluster
  reports:
    read_only: true
    enabled: true               # false: keeps the account, but refuses its logins
    password: {env: SHOP_REDIS_REPORTS}     # default: Redkeep generates one
    password_sha256: []         # hashes of further passwords; migrate and init --from write them

# Where redkeep backup stores the data, encrypted (docs/backup.md): s3:https://ENDPOINT/BUCKET/FOLDER,
# sftp:USER@HOST:/PATH, or the absolute path of a directory that all hosts share. environment: the variables that hold the access keys.
backup:
  to: s3:https://cos.ap-shanghai.myqcloud.com/shop-backups/redis
  environment: [AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]
  addressing: auto                # for another S3 service: path, or virtual-host (the bucket is in the host name)
  region: ap-shanghai             # only if an S3 service checks it, and its endpoint does not name it
  every: 1h                       # 10m to 7d; new writes are stored each minute. Default: only redkeep backup now
  keep: {hourly: 24, daily: 7, weekly: 5}   # keep the newest backup of each of the last 24 hours, 7 days and 5 weeks

# Where the hosts or redkeep watch send messages (docs/alerts.md): variables that hold Apprise URLs.
alerts:
  to: [{env: SHOP_ALERTS}]
  heartbeat: {env: SHOP_HEARTBEAT}   # URL of a monitoring service, requested every minute by the hosts or the watch
  language: en                       # en | zh
  from: hosts                        # the hosts send alerts themselves. Default: only redkeep watch sends them
  paused_until: 2026-01-10 06:00 +08:00   # no alert until then. Default time zone: that of the window

# The hosts install fixes by themselves, one at a time (docs/window.md). Needs alerts from the hosts.
updates:
  window: "Sun 03:00-05:00 +08:00"   # days, hours and time zone. Default: nothing happens by itself
  reboot: true                       # also reboot a host whose system asks for it. Default: false
  outage: false                      # true: also restart servers that have no failover. Writes pause meanwhile
  paused_until: 2026-01-10           # skip the window up to and including this day. A past time has no effect

# Only if the hosts reach the bucket and the recipients through an HTTP proxy (docs/alerts.md).
http_proxy:
  env: SHOP_PROXY                 # holds http://USER:PASSWORD@HOST:PORT. Without a password: url: http://HOST:PORT
  hosts: []                       # the hosts that use it. Default: all
  direct: [myqcloud.com]          # domains and addresses that they reach without it

# auto: TLS is on if traffic uses public addresses at the first apply, and the server supports it. Later it can only be turned on.
tls: auto                         # auto | true | false | both (on the way from false to true)

# Time without an answer after which a primary is replaced: fast (2 s; Sentinel 1.25 s), balanced (5 s), patient (15 s;
# Sentinel 30 s), or a number of milliseconds. Use fast only within one data centre. Default: balanced.
failover: fast

# If only the process of a primary crashes, its host requests a failover at once, without this wait.
crash_failover: true              # Default: true in a cluster, but not with appendfsync: always

# Folder on the hosts' data disk. The servers keep their data in DATA_DIR/NAME/PORT/data, and do not start while that disk is
# not mounted. A change moves the data, one server at a time. Default: /var/lib/redkeep, on the system disk
data_dir: /data/redis

# Port of the first server on each host. Further servers of a host use the next ports. A cluster also uses each port + 10000.
port: 6379

# Other settings of the servers, as in redis.conf. Settings that Redkeep writes itself are refused.
settings:
  hz: 20
  slowlog-log-slower-than: 5000
  notify-keyspace-events: Egx     # events about keys, which Spring Session and others listen to
  unixsocket: "/run/redis/{port}.sock"   # a Unix socket; {port} is the server's port
  unixsocketperm: 770             # who may use it. Default: 777, all users of the host
  unixsocketgroup: www-data       # Default: the group of the socket that was taken over, or else root

drills: refused                   # allowed: drills may break this deployment on purpose

# Risks that apply does not ask about (docs/edits.md): one-host, eviction, clear-text, engine-flaw, mixed-versions, lost-writes,
# hasty-failover, older-file. true: all except older-file. Default: none.
accept_risk: []

# true: the deployment is already running, and Redkeep did not create it (redkeep init --from). status and check connect
# directly to its addresses. apply takes the deployment over, and removes this line (docs/takeover.md).
adopted: false

# Findings of redkeep check that you accept, each with your reason.
suppress:
  - rule: write-safety
    subject: "*"
    because: the shop's cache can be filled again

# The hosts; or [local] for this machine.
#   name         used in plans, commands and logs. Rules as for the deployment's name. It cannot be changed later
#   ssh          user@host, user@host:port, or a name from ~/.ssh/config. Default: the host's name
#   private      address in its private network. Default: read from the host. With one host, 127.0.0.1 closes the servers to
#                the network
#   public       address on the internet
#   dns          a name by which applications connect, or a list. It goes into the certificate, redkeep url and redkeep client
#   zone         cloud/zone. Redkeep places a primary and its replicas in different zones where possible
#   network      hosts of the same network use their private addresses. Default: the part of zone before the slash; without
#                a zone, the /16 (IPv6: /48) of the private address
#   data_dir     replaces the deployment's data_dir on this host
#   witness      true: the host only votes in failovers, and gets no data. Only for mode: sentinel. Write it as witness: true
#   fingerprint  of the SSH host key. With it, the first login asks no question. To print it on the host:
#                ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub
hosts:
  - {name: sz-1, ssh: root@203.0.113.11, private: 10.0.0.11, public: 203.0.113.11, zone: aliyun/sz-a}
  - {name: gz-1, ssh: ops@203.0.113.21, private: 10.1.0.21, public: 203.0.113.21, zone: tencent/gz-3}
  - name: gz-2
    ssh: ops@203.0.113.22:2222
    private: 10.1.0.22
    public: 203.0.113.22
    dns: redis3.example.com
    zone: tencent/gz-4
    network: tencent
    data_dir: /mnt/disk1
    fingerprint: "SHA256:wXXbY2n9qvGfDwWcDwQ3gG1cUBwRkXQqHnPzT0m1c2E"
