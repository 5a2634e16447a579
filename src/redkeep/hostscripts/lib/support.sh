# shellcheck shell=sh
# Who publishes the fixes of a package, and until when, as this host knows it. model/engine/process.py has the words.

# ubuntu_component PACKAGE LISTS: prints nothing without Ubuntu's lists. Those of universe are too large to search.
ubuntu_component() (
    set +f
    component=
    for list in "$2"/*_main_binary-*_Packages*; do
        release=${list%_main_binary-*}
        origin=$(cat "${release}_InRelease" "${release}_Release" 2>/dev/null | sed -n '/^Origin: /{s///p;q}')
        case $origin in Ubuntu) word=main ;; UbuntuESM*) word=esm ;; *) continue ;; esac
        if /usr/lib/apt/apt-helper cat-file "$list" 2>/dev/null | grep -qxF "Package: $1"; then
            if [ "$component" != esm ]; then component=$word; fi
        elif [ -z "$component" ] && [ "$word" = main ]; then
            component=universe
        fi
    done
    echo "$component"
)

# support_of PACKAGE [LISTS]: prints its channel and the end of the system's support, with a tab between them.
support_of() (
    ID='' VERSION_ID='' VERSION_CODENAME='' SUPPORT_END='' channel=''
    # shellcheck source=/dev/null
    if [ -r /etc/os-release ]; then . /etc/os-release; fi
    if [ "$ID" = ubuntu ]; then
        channel=$(ubuntu_component "$1" "${2:-/var/lib/apt/lists}")
        SUPPORT_END=$(awk -F , -v name="$VERSION_CODENAME" '$3 == name { print $6 }' /usr/share/distro-info/ubuntu.csv 2>/dev/null) || true
    elif [ "$ID $VERSION_ID" = "amzn 2023" ] && ! grep -qsx latest /etc/dnf/vars/releasever; then
        channel=locked
    fi
    if [ -e "/opt/redkeep/engines/repository-${1%-server}" ]; then
        channel=makers
    elif [ -e "/etc/apt/sources.list.d/redkeep-${1%-server}.list" ]; then
        channel=added
    fi
    printf '%s\t%s\n' "$channel" "$SUPPORT_END"
)
