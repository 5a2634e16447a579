"""Containers as ``docker inspect`` shows them for the Compose files that projects publish."""

import asyncio
import json
import shlex

from redkeep.hosts.containers.running import parse

OFFICIAL = "docker-entrypoint.sh"
BITNAMI = "/opt/bitnami/scripts/redis/entrypoint.sh /opt/bitnami/scripts/redis/run.sh"
COMPOSE = {
    "com.docker.compose.project": "shop",
    "com.docker.compose.service": "redis",
    "com.docker.compose.project.config_files": "compose.yml",
    "com.docker.compose.project.working_dir": "/srv/shop",
}


def inspected(
    command=f"{OFFICIAL} redis-server",
    image="redis:7",
    env=(),
    mounts=(),
    **more,
):
    """Each mount is its type, source, target and name. ``more`` has ``labels``, ``ports``, and keys of HostConfig."""
    path, *arguments = shlex.split(command)
    return {
        "Id": "c" * 64,
        "Name": "/shop-redis-1",
        "Path": path,
        "Args": arguments,
        "Config": {"Image": image, "Env": env, "Labels": more.pop("labels", COMPOSE), "WorkingDir": "/data"},
        "NetworkSettings": {
            "Networks": {"shop_default": {"IPAddress": "172.18.0.2", "Aliases": ["redis"]}},
            "Ports": {
                "6379/tcp": [{"HostIp": ip, "HostPort": str(port)} for ip, port in more.pop("ports", ())]
            },
        },
        "HostConfig": {"NetworkMode": "shop_default", **more},
        "Mounts": [dict(zip(("Type", "Source", "Destination", "Name"), m, strict=False)) for m in mounts],
    }


def container(*arguments, title="redis-server *:6379", **more):
    info = inspected(*arguments, **more)
    (found,) = parse(f"container docker mnt:[1] {json.dumps(info)}\nserver 4711 mnt:[1] {title}\n")
    return found


def with_files(monkeypatch, files, function, *arguments):
    """Runs a function that takes a host, and reads files of a container."""

    async def read_file(host, container, path):
        return files.get(path, "")

    monkeypatch.setattr("redkeep.hosts.containers.logins.read_file", read_file)
    return asyncio.run(function(None, *arguments))
