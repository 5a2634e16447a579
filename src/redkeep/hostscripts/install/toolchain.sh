#!/bin/sh
# Looks for a compiler, make and headers. Prints one NAME=VALUE line for each tool or feature that it tests.
export LC_ALL=C
cc=
for c in cc gcc clang; do if command -v $c >/dev/null; then cc=$c; break; fi; done
command -v make >/dev/null && make=yes || make=
cxx=
for c in c++ g++ clang++; do if command -v $c >/dev/null; then cxx=$c; break; fi; done
echo "cc=$cc"; echo "make=$make"; echo "c++=$cxx"; echo "tclsh=$(command -v tclsh)"
[ -n "$cc" ] || exit 0
echo "version=$($cc --version 2>&1 | head -n 1)"
t=$(mktemp -d)
trap 'rm -rf "$t"' EXIT
printf '#include <stdatomic.h>\n#include <stdio.h>\n_Atomic int x;\nint main(void){return atomic_load(&x);}\n' >"$t/a.c"
$cc -std=c11 -o "$t/a" "$t/a.c" >"$t/out" 2>&1 && echo c11=yes
grep -m 1 error "$t/out" | sed 's/^/error=/'
printf '#include <openssl/ssl.h>\n' | $cc -E - >/dev/null 2>&1 && echo openssl=yes
exit 0
