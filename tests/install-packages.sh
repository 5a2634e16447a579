#!/bin/sh
# Installs those of the given Debian packages that are missing. Asks no questions and starts no new service.
set -eu

missing=
for package in "$@"; do
    state=$(dpkg-query --show --showformat='${db:Status-Status}' "$package" 2>/dev/null || true)
    [ "$state" = installed ] || missing="$missing $package"
done
[ -n "$missing" ] || exit 0

echo "installing these Debian packages:$missing"
export DEBIAN_FRONTEND=noninteractive

# Debian starts a server as soon as it is installed, on a port that tests may need.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod 755 "$policy"
    trap 'rm -f "$policy"' EXIT
    trap 'exit 1' INT TERM
fi

install() {
    # shellcheck disable=SC2086 # a list of words
    apt-get install --quiet --quiet --yes --no-install-recommends $missing >/dev/null
}
# Updating the package lists is slow, so do that only if the first attempt fails.
install 2>/dev/null || { apt-get update --quiet --quiet && install; }
