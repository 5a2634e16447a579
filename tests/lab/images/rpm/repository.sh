#!/bin/sh
# Builds a dnf repository with the module streams redis:5 (the default, as in RHEL 8) and redis:6, in /build/repository.
# $1 is the version of the programs in /build/bin. Neither Debian nor conda-forge has Redis 5, so the stream redis:5
# has the same programs with the version 5.0.3 written into them.
set -eu
cd /build
mkdir repository
cp -a bin stream-6
cp -a bin stream-5
python3 - "$1" stream-5/redis-server stream-5/redis-cli <<'END'
import pathlib, sys
real = sys.argv[1].encode()
for program in map(pathlib.Path, sys.argv[2:]):
    program.write_bytes(program.read_bytes().replace(real + b"\0", b"5.0.3".ljust(len(real) + 1, b"\0")))
END

for server in 5.0.3 "$1"; do
    stream=${server%%.*}
    rpmbuild --quiet -bb --define '_topdir /build/top' --define "server $server" --define "stream $stream" \
        --define "modularitylabel redis:$stream:1:lab" redis.spec
    cat >>repository/modules.yaml <<END
---
document: modulemd
version: 2
data:
  name: redis
  stream: "$stream"
  version: 1
  context: lab
  arch: x86_64
  summary: Redis persistent key-value database
  description: Redis $stream
  license: {module: [MIT]}
  dependencies: [{requires: {platform: [el8]}}]
  profiles: {common: {rpms: [redis]}}
  artifacts: {rpms: ["redis-0:$server-1.module+el8.10.0+$stream.x86_64"]}
...
END
done
cat >>repository/modules.yaml <<END
---
document: modulemd-defaults
version: 1
data: {module: redis, stream: "5", profiles: {"5": [common], "6": [common]}}
...
END
# An empty logrotate, which Valkey's own package requires.
printf 'Name: logrotate\nVersion: 3.14.0\nRelease: 6.el8\nSummary: -\nLicense: GPLv2+\nVendor: Rocky\n' >logrotate.spec
printf '%%description\n%%files\n' >>logrotate.spec
rpmbuild --quiet -bb --define '_topdir /build/top' logrotate.spec
cp top/RPMS/x86_64/*.rpm repository
createrepo_c --quiet repository
