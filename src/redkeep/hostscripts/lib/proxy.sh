# shellcheck shell=sh
# Whether the proxy of `endpoint:` on this host serves where applications connect. planning/hostfiles/haproxy.py writes
# the configuration that this reads.
#include lib/dockersettings.sh

# ask_port ADDRESS PORT REQUEST: prints the start of the reply.
ask_port() {
    # shellcheck disable=SC2016 # bash expands its own arguments
    timeout 8 bash -c 'exec 3<>"/dev/tcp/$1/$2" && printf "$3" >&3 && head -c 2000 <&3' bash "$@" 2>/dev/null
}

# host_gateway: prints the address that containers get for host-gateway, as parse_containers in model/containers/bridges.py does.
# Prints nothing while Docker has no bridge.
host_gateway() {
    {
        ip -o -4 addr show docker0 | sed -nE '1s|.* inet ([0-9.]+)/.*|\1|p'
        docker_settings | sed -n 's/^setting host-gateway-ips* //p'
    } 2>/dev/null | tail -n 1
}

# proxy_fault FOLDER: prints nothing if it serves. Otherwise one of:
#   stopped           nothing answers at the proxy's own address
#   no-primary        it runs, and leads to no server
#   silent ADDRESS    no server answers through it at 127.0.0.1:PORT
#   moved ADDRESS     containers connect to this HOST:PORT, and it listens elsewhere
proxy_fault() (
    port=$(sed -nE 's/^# deployment .* port ([0-9]+)$/\1/p' "$1/haproxy.cfg")
    bound=$(sed -nE 's/^  bind ([0-9.]+):[0-9]+ transparent$/\1/p' "$1/haproxy.cfg")
    gateway=${bound:+$(host_gateway)}
    report=$(ask_port 127.0.0.2 "$port" 'GET / HTTP/1.0\r\n\r\n')
    if ! echo "$report" | grep -q '^version='; then
        echo stopped
    elif [ "${gateway:-$bound}" != "$bound" ]; then
        echo "moved $gateway:$port"
    elif ! echo "$report" | grep -q '^primary=[^-]'; then
        echo no-primary
    elif ! ask_port 127.0.0.1 "$port" 'QUIT\r\n' | grep -q '^[+-]'; then # needs no password, and counts as no error
        echo "silent 127.0.0.1:$port"
    fi
)
