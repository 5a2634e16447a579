# Docker, and the bridges on which containers can be. model/containers/bridges.py reads these lines:
#   docker                  Docker is installed
#   bridge NAME PORT...     a bridge, and the interfaces in it
#   other NAME              an interface that is no bridge, and no end of a container's veth pair
#   network ID NAME         a network of Docker
#   setting KEY ADDRESS     from Docker's configuration, or its command line
#include lib/dockersettings.sh

read_containers() {
    for interface in /sys/class/net/*; do
        if [ ! -d "$interface/brif" ]; then
            case ${interface##*/} in veth*) ;; *) echo "other ${interface##*/}" ;; esac
            continue
        fi
        ports=
        for port in "$interface"/brif/*; do
            if [ -e "$port" ]; then ports="$ports ${port##*/}"; fi
        done
        echo "bridge ${interface##*/}$ports"
    done
    if ! command -v dockerd >/dev/null 2>&1 && [ ! -x /snap/bin/docker ]; then return; fi
    echo docker
    docker_settings
    # A question to its socket would start a Docker that its owner has stopped.
    if [ -e /run/docker.pid ]; then
        timeout 2 docker -H unix:///run/docker.sock network ls --filter driver=bridge --format 'network {{.ID}} {{.Name}}'
    fi
}
echo @containers; if [ $manager = systemd ]; then read_containers 2>/dev/null; fi
