"""Finds Docker containers and Compose services: what each ran, and where its data is."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from posixpath import dirname, join, normpath
from typing import Any

import yaml

from redkeep.rescue.disk.tree import list_names, text_of, to_bytes
from redkeep.rescue.inspection.diskscan import DiskScan
from redkeep.rescue.inspection.settings import from_yaml, masked_command

_DOCKER_ROOT = b"/var/lib/docker"


@dataclass
class Container:
    """``volumes``: path in the container -> path on the disk. ``published``: container port -> host address."""

    title: str
    image: str = ""
    command: str = ""
    volumes: dict[str, str] = field(default_factory=dict)
    published: dict[str, str] = field(default_factory=dict)


def containers(scan: DiskScan) -> list[dict[str, Any]]:
    """Describes the containers.

    ``files`` is the path of a container's writable layer. ``extract`` copies that layer, but not the images.
    """
    entries = []
    for name, compose, container in _read_containers(scan):
        directory = _DOCKER_ROOT + b"/containers/" + name
        mount_id_file = _DOCKER_ROOT + b"/image/overlay2/layerdb/mounts/" + name + b"/mount-id"
        mount = scan.text(mount_id_file, 200).strip()
        files = _DOCKER_ROOT + b"/overlay2/" + to_bytes(mount) + b"/diff"
        scan.mark_to_extract(*(path for path in scan.files(directory) if path.endswith(b".json")))
        has_layer = bool(mount) and scan.is_directory(files)
        if has_layer:
            scan.mark_to_extract(files, mount_id_file)
        entries.append(
            {
                "name": container.title.removeprefix("container "),
                "image": container.image,
                "compose": compose,
                "command": masked_command(container.command[:500]),
                "configuration": text_of(directory + b"/config.v2.json"),
                "mounts": [{"at": at, "from": place} for at, place in container.volumes.items()],
                "files": text_of(files) if has_layer else "",
            }
        )
    return entries


def _read_containers(scan: DiskScan) -> Iterator[tuple[bytes, str, Container]]:
    """Yields each container's ID, Compose file and description."""
    for name in list_names(scan.tree, _DOCKER_ROOT + b"/containers"):
        text = scan.text(_DOCKER_ROOT + b"/containers/" + name + b"/config.v2.json")
        with suppress(ValueError, KeyError, TypeError, AttributeError, RecursionError):
            document = json.loads(text)
            settings, labels = document["Config"], document["Config"].get("Labels") or {}
            title = f"container {str(document.get('Name', '')).lstrip('/')}"
            command = " ".join(map(str, [document.get("Path", ""), *(document.get("Args") or [])]))
            container = Container(title, str(settings.get("Image", "")), command)
            for at, mount in document.get("MountPoints", {}).items():
                volume = f"{text_of(_DOCKER_ROOT)}/volumes/{mount.get('Name')}/_data"
                container.volumes[str(at)] = str(mount.get("Source") or volume)
            for port, bindings in (document.get("NetworkSettings", {}).get("Ports") or {}).items():
                for place in bindings or ():
                    container.published[port.partition("/")[0]] = f"{place['HostIp']}:{place['HostPort']}"
            yield name, str(labels.get("com.docker.compose.project.config_files", "")), container


def all_containers(scan: DiskScan) -> Iterator[Container]:
    """Yields Compose services, and containers without a Compose file. Supports the short syntax of volumes and ports
    (docs.docker.com/reference/compose-file/services).
    """
    for _, compose_file, container in _read_containers(scan):
        if not scan.text(to_bytes(compose_file)):
            yield container
    for path, _ in scan.index.settings:
        if not re.search(rb"/(?:docker-)?compose[\w.-]*\.ya?ml$", path):
            continue
        services: dict[str, Container] = {}
        with suppress(yaml.YAMLError, ValueError, RecursionError):
            for key, value in from_yaml(scan.text(path, 1 << 20)).items():
                if not (part := re.fullmatch(r"services\.([\w-]+)\.(\w+)(?:\[\d+\])?", key)):
                    continue
                container = services.setdefault(part[1], Container(f"{text_of(path)}, service {part[1]}"))
                if part[2] == "image":
                    container.image = value
                elif part[2] == "command":
                    container.command = f"{container.command} {value}".strip()
                elif part[2] == "volumes" and ":" in value:
                    place, container_path = value.split(":")[:2]
                    container.volumes[container_path] = _volume_path(scan, text_of(path), place)
                elif part[2] == "ports" and ":" in value:
                    host_address, _, port = value.rpartition(":")
                    container.published[port.partition("/")[0]] = host_address
        yield from services.values()


def _volume_path(scan: DiskScan, file: str, name: str) -> str:
    """Returns the path on the disk for the source of a mount in a Compose file.

    ``name`` is a directory, relative to ``file``, or a volume. Compose puts the project name before a volume's name.
    """
    if name.startswith((".", "/", "~")):
        return normpath(join(dirname(file), name))
    volumes = [text_of(v) for v in list_names(scan.tree, _DOCKER_ROOT + b"/volumes")]
    project = dirname(file).rpartition("/")[2].lower()
    matches = sorted((v for v in volumes if v.endswith(name)), key=lambda v: not v.startswith(project))
    return f"{text_of(_DOCKER_ROOT)}/volumes/{matches[0] if matches else name}/_data"
