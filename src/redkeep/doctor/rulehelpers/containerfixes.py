"""Says where a change of a container's server must be written to last, and what ``docker compose down`` loses."""

from __future__ import annotations

import posixpath
import re
import shlex

from redkeep.doctor.rulehelpers.intrusionsigns import signs_in_settings
from redkeep.messages import tr
from redkeep.model.containers.container import Container
from redkeep.model.doctor.checkup import Node

LOSES_DATA = "container-loses-data"


def definition_of(container: Container) -> str:
    """Returns what the owner must edit."""
    if container.compose_file:
        return tr("the service {service} in {file}", service=container.service, file=container.compose_file)
    if container.service:
        return tr("the service {service} of {stack}", service=container.service, stack=container.project)
    return tr("the `{tool} run` command of {name}", tool=container.tool, name=container.name)


def compose_up_commands(container: Container) -> tuple[str, ...]:
    """Returns the command that applies an edit of the service. None if its Compose files are unknown."""
    version, folder, files, variables = (
        container.labels.get(f"com.docker.compose.{name}", "")
        for name in ("version", "project.working_dir", "project.config_files", "project.environment_file")
    )
    if not (folder and files and container.service):
        return ()
    is_own_program = version.startswith("1.") or "io.podman.compose.version" in container.labels
    words = [f"{container.tool}-compose"] if is_own_program else [container.tool, "compose"]
    words += ["-p", container.project]
    for option, paths in (("-f", files), ("--env-file", variables)):
        words += (
            word for path in paths.split(",") if path for word in (option, path.removeprefix(f"{folder}/"))
        )
    return (
        f"cd {shlex.quote(folder)} && {shlex.join([*words, 'up', '-d', '--no-deps', container.service])}",
    )


def lasting_change(node: Node, line: str = "") -> str:
    """``line`` is a line of a configuration file. Without it, the change is the one that the fix has just made."""
    container, name = node.container, line.partition(" ")[0]
    assert container
    file, options = (node.process.config_file, node.process.options) if node.process else ("", frozenset())
    where, option = definition_of(container), f"`--{line}`" if line else tr("the same change")
    if name == "requirepass" and container.has_password_on_later_line:
        advice = tr("to keep that, put the server and all its options on one line in {where}", where=where)
        return advice + recreation_warning(node)
    if container.is_kept(file) and name not in options:
        return tr(
            "to keep that, write {change} into {file}, which its container mounts",
            change=f"`{line}`" if line else option,
            file=container.host_path(file),
        )
    variable = container.options_variable
    if name == "requirepass" and variable.endswith("_EXTRA_FLAGS") and name not in options:
        variable = variable.replace("EXTRA_FLAGS", "PASSWORD")
        advice = tr(
            "to keep that, set the variable {variable} of {where} to NEW", variable=variable, where=where
        )
    elif name in options:
        advice = tr(
            "to keep that, replace --{name} with {option} in {where}", name=name, option=option, where=where
        )
    elif variable:
        advice = tr(
            "to keep that, add {option} to the variable {variable} of {where}",
            option=option,
            variable=variable,
            where=where,
        )
    elif not container.service:
        advice = tr("to keep that, add {option} at the end of {where}", option=option, where=where)
    else:
        advice = tr("to keep that, add {option} to `command:` of {where}", option=option, where=where)
        if line and not (options or file):
            whole = f"command: {container.flavor}-server --{line}"
            advice += tr(". If it has no such line, write `{line}`", line=whole)
    return advice + recreation_warning(node)


def recreation_advice(node: Node) -> str:
    """Ends the advice for an edit that has no effect on the running container."""
    is_composed = node.container and node.container.compose_file
    return (tr(". Apply that with `docker compose up -d`") if is_composed else "") + recreation_warning(node)


def recreation_warning(node: Node) -> str:
    """Ends the advice to edit a container's definition."""
    if node.role == "replica" or (node.live_view and not node.keys):
        return ""
    if node.setting("save") is None:
        return tr(". That needs a new container, which has the keys only if they are saved on a volume")
    if not node.persists:
        return tr(
            ". That needs a new container, which starts without keys, because this server saves nothing"
        )
    if _saves_elsewhere(node):
        return tr(
            ". That needs a new container, which does not load what the server saves now (CONFIG GET dir)"
        )
    if where_data_is_lost(node):
        return tr(". That needs a new container, which can lose all keys: first fix {rule}", rule=LOSES_DATA)
    return ""


def _saves_elsewhere(node: Node) -> bool:
    """Whether CONFIG SET has changed where the server saves, as attacks do. A volume at that path is no fix."""
    if any(signs_in_settings(node)):
        return True
    container, folder = node.container, node.setting("dir")
    if not (container and folder and node.process and node.process.settings is not None):
        return False
    if not container.shows_its_options or container.options_variable:  # a script can choose the folder
        return False
    at_start = posixpath.join(container.folder, ("", *node.file_values("dir"))[-1].strip("\"'"))
    # Before 7.0, a server counts all subcommands of CONFIG together.
    counted = {
        "cmdstat_config",
        "cmdstat_config|set",
        "cmdstat_config|resetstat",
    } & node.details.commandstats.keys()
    changes_folder = any(re.search(r"\bcd ", word) for word in container.command)
    return bool(counted) and not changes_folder and posixpath.normpath(at_start) != folder


def where_data_is_lost(node: Node) -> str:
    """Returns where the server saves, if a new container does not get those files. Otherwise empty."""
    container, folder = node.container, node.setting("dir")
    if container is None or not folder or _saves_elsewhere(node):
        return ""
    if node.setting("appendonly") == "yes":  # a start then reads no snapshot
        name = node.setting("appenddirname") or node.setting("appendfilename")
    else:
        name = node.setting("dbfilename")
    mount = container.mount_of(posixpath.join(folder, name or ""))
    if mount is None:
        return tr("{folder} is on no volume", folder=folder)
    if mount.kind == "tmpfs":
        return tr("{folder} is a tmpfs", folder=folder)
    return tr("{folder} is on an anonymous volume", folder=folder) if mount.is_anonymous else ""
