#!/bin/sh
# Builds a server from a source archive, tests it, and moves it to $prefix/$name. Exits with 71 if the build fails,
# with 72 if the server does not work, and with 73 if its test suite fails.
#
# Variables, from install/tarball.py: prefix, name, flavor, archive, tree (the folder in the archive), cc, tls, malloc, tests.
# shellcheck disable=SC2154 # the variables are in lower case, because make reads upper-case ones from the environment
# shellcheck disable=SC2015 # each "A && B || C" here means: C unless both succeed
#include lib/programfolder.sh
#include lib/placing.sh
#include lib/expendable.sh
#include lib/priority.sh
set -eu
export LC_ALL=C
umask 022
log=$prefix/$name.log
work=
trap 'exit 130' HUP INT TERM
trap '' PIPE  # continue if the SSH session is lost
trap 'rm -rf "$work" "$archive"' EXIT
mkdir -p "$prefix"
: >"$log"
as="setpriv --reuid=65530 --regid=65530 --clear-groups"
[ "$(id -u)" = 0 ] && $as true 2>/dev/null || as=
# shellcheck disable=SC2086 # a command with its options
work=$(program_folder redkeep-build "$prefix" $as)
tar -xf "$archive" -C "$work" --no-same-owner
source=$work/$tree
cd "$work" # make returns to its first folder, and the build's user may not enter root's home
[ -z "$as" ] || chown -R 65530:65530 "$work"
jobs=$(nproc 2>/dev/null || echo 1)
# Only the server: the top Makefile of Redis 8.10 also builds modules, which need Rust and CMake.
if [ -f "$source/src/Makefile" ]; then makefiles=$source/src; else makefiles=$source; fi
lower_priority
# enable_cxx: no server uses the C++ part of jemalloc, and GCC 16 cannot compile that of Redis 6.2.
make_() { $as env HOME="$work" TMPDIR="$work" enable_cxx=no make -C "$makefiles" CC="$cc" BUILD_TLS="$tls" USE_SYSTEMD=no "$@" >>"$log" 2>&1; }
fail() { tail -n 200 "$log"; exit "$1"; }

# If jemalloc is the reason for a failed build, build again with the C library's allocator.
if ! make_ -j"$jobs" MALLOC="$malloc"; then
    [ "$malloc" = jemalloc ] && tail -n 100 "$log" | grep -q 'deps/jemalloc\|jemalloc.*Error' || fail 71
    make_ distclean || true
    malloc=libc
    make_ -j"$jobs" MALLOC=libc || fail 71
fi
echo "malloc=$malloc" || true

# Start the new server, and test it with one write and one read.
src=$source/src
server=$src/$flavor-server cli=$src/$flavor-cli socket=./s # the full path of a socket can be too long
$as "$server" --version >>"$log" 2>&1 || fail 72
$as timeout 30 "$server" --check-system >>"$log" 2>&1 || true  # logs advice about the host; 6.x lacks this option
$as "$server" --port 0 --unixsocket "$socket" --save '' --appendonly no >>"$log" 2>&1 &
tries=0
until $as timeout 5 "$cli" -s "$socket" ping >/dev/null 2>&1; do
    tries=$((tries + 1))
    [ $tries -lt 100 ] || fail 72
    sleep 0.1
done
$as timeout 5 "$cli" -s "$socket" set redkeep works >>"$log" 2>&1 || fail 72
[ "$($as timeout 5 "$cli" -s "$socket" get redkeep)" = works ] || fail 72
$as timeout 5 "$cli" -s "$socket" shutdown nosave >>"$log" 2>&1 || true
wait
if [ "$tests" = yes ]; then make_ test MALLOC="$malloc" || fail 73; fi

stage=$(mktemp -d "$prefix/.$name.XXXXXX")
mkdir "$stage/bin"
for program in server cli benchmark; do cp "$src/$flavor-$program" "$stage/bin/"; done
strip --strip-debug "$stage"/bin/* 2>/dev/null || true # other hosts get a copy; crash reports keep their function names
for program in sentinel check-rdb check-aof; do ln -s "$flavor-server" "$stage/bin/$flavor-$program"; done
mv "$log" "$stage/build.log"
chmod 755 "$stage"
place "$stage" "$prefix/$name"
