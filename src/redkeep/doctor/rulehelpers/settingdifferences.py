"""Finds differences between a server's running settings, its configuration file and the deployment file."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from redkeep.messages import tr
from redkeep.model.doctor.checkup import Node, number
from redkeep.model.values import Value
from redkeep.planning.edits.settings import is_set_by_host
from redkeep.planning.hostfiles.redisconf import SECRET_SETTINGS, same_value

#: Settings whose running value normally differs from the configuration file. They are lists, or depend on how the
#: server was started or on its role. The operating system can lower maxclients (see the rule ``file-limit``).
_NOT_COMPARED = frozenset(
    {"user", "loadmodule", "rename-command", "replicaof", "sentinel", "daemonize", "supervised", "maxclients"}
)
_MAX_SHOWN_CHARS = 60


class SettingDifference(Value):
    """A setting whose ``running`` value differs from its value in the configuration file or in the deployment file.

    ``file`` is the value in the configuration file, and ``wanted`` is the value in the deployment file. Each is
    ``None`` if it is unknown or equal to ``running``. ``by_server`` is true if CONFIG REWRITE wrote the value in
    ``file``.
    """

    name: str
    running: str
    file: str | None
    wanted: str | None
    by_server: bool = False

    def describe(self, file_name: str) -> str:
        """Describes the difference for users, without secrets."""
        if self.name in SECRET_SETTINGS:
            sources = {tr("its file"): self.file, tr("the deployment file"): self.wanted}
            parts = [source for source, value in sources.items() if value is not None]
            return (
                tr("{name} differs from the value in its file and in the deployment file", name=self.name)
                if len(parts) > 1
                else tr("{name} differs from the value in {file}", name=self.name, file=parts[0])
            )
        text = tr("{name} is {shorten} (CONFIG GET)", name=self.name, shorten=_shorten(self.running))
        if self.file is not None:
            text += tr(", {value} in {file}", value=_shorten(self.file), file=file_name)
        if self.wanted is not None:
            text += tr(", {value} in the deployment file", value=_shorten(self.wanted))
        return text


def setting_differences(node: Node) -> Iterator[SettingDifference]:
    """Yields the differences, sorted by setting name. Skips settings that could not be read or that the server lacks."""
    view, process = node.live_view, node.process
    if view is None or not view.config:
        return
    in_file = values_in_file(process.settings) if process and process.settings else {}
    skipped = _NOT_COMPARED | (process.options if process else frozenset())
    wanted = node.desired_settings or {}
    for name in sorted(in_file.keys() | wanted.keys()):
        running = view.config.get(name)
        if running is None or (name in skipped and name not in wanted):
            continue
        if is_set_by_host(name, view):
            continue
        if name == "dir" and name in wanted and running.split("/")[-3:] == wanted[name].split("/")[-3:]:
            continue  # NAME/PORT/data; with data_dir, that is a link, and the server reports its target
        file = in_file.get(name) if name not in skipped else None
        if name == "dir" and file and not file.startswith("/"):
            file = None  # the server reports the absolute path
        if file is not None and same_value(name, file, running):
            file = None
        desired = wanted.get(name)
        if desired is not None and same_value(name, desired, running):
            desired = None
        if file is not None or desired is not None:
            yield SettingDifference(
                name, running, file, desired, process is not None and name in process.rewritten
            )


def is_on_command_line(node: Node, name: str) -> bool:
    """Whether an option overrides the file. False if unknown: a server replaces its command line with a title.

    A unit shows its options. Otherwise a value that is neither from the file nor from CONFIG SET must be one.
    """
    view, process = node.live_view, node.process
    if view is None or process is None or node.desired_settings:
        return False
    if name in process.options:
        return True
    started = number(node.info.get("server_time_usec")) / 1e6 - number(node.info.get("uptime_in_seconds"))
    counted = node.details.commandstats.keys()
    is_as_started = (
        process.file_changed is not None
        and process.file_changed <= started + 1
        and "cmdstat_config|get" in counted  # before 7.0, subcommands are not counted
        and not counted & {"cmdstat_config|set", "cmdstat_config|resetstat"}
    )
    if name == "requirepass" and process.settings is not None and name not in process.settings:
        return is_as_started and bool(view.config.get(name))
    return is_as_started and any(each.name == name for each in setting_differences(node))


def values_in_file(settings: Mapping[str, tuple[str, ...]]) -> dict[str, str]:
    """Returns one value per setting. The last line wins, except for settings whose lines accumulate."""
    effective = {name: values[-1] for name, values in settings.items() if values}
    if "save" in settings:
        save_points: list[str] = []
        for value in settings["save"]:
            save_points = [*save_points, *value.split()] if value else []
        effective["save"] = " ".join(save_points)
    if limits := settings.get("client-output-buffer-limit"):
        effective["client-output-buffer-limit"] = " ".join(limits)
    return effective


def _shorten(value: str) -> str:
    return f"{value[:_MAX_SHOWN_CHARS]}..." if len(value) > _MAX_SHOWN_CHARS else value or tr("(empty)")
