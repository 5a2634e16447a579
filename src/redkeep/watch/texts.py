"""Incidents as text, in English and Chinese: what happened, and what to do."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, datetime
from importlib.resources import files
from pathlib import Path
from typing import Any

from redkeep.model.finding import listed
from redkeep.watch.chineselog import translate
from redkeep.watch.clock import now
from redkeep.watch.incidents import NO_WRITES_ALERT_S, Incident, IncidentEvent, Outage
from redkeep.watch.probe import Probe

#: Maximum number of server log events in a message, and in an incident on the status page.
_LOG_LINES = 8

#: Error prefix -> keys in ``_TEXTS`` of the cause and the advice (empty: advice about failover). The first match is used.
_CAUSES = {
    "OOM": ("out of memory", "free memory"),
    "NOREPLICAS": ("needs replica", "start replicas"),
    "MISCONF": ("cannot save", "free disk"),
    "LOADING": ("loading", "wait for loading"),
    "BUSY": ("busy", "kill script"),
    "WRONGPASS": ("wrong password", "rewrite users"),
    "no server listens": ("not running", ""),
    "no answer in time": ("no answer", ""),
    "connection failed": ("no answer", ""),
    "host: ": ("host unreachable", ""),
}
#: Key -> (English, Chinese).
_TEXTS = {
    "sentence": ("{}.", "{}。"),
    "title": ("{}: {}", "{}：{}"),
    "separator": ("; ", "；"),
    "primary": ("the primary", "主节点"),
    "shard": ("shard {}", "分片 {}"),
    "shards": ("shards {}", "分片 {}"),
    "writes work": ("writes work", "可以写入"),
    "all shards work": ("all {} shards take writes", "全部 {} 个分片可以写入"),
    "but": ("{}, but there is {}", "{}，但{}"),
    "takes no writes": ("{} takes no writes", "{}无法写入"),
    "take no writes": ("{} take no writes", "{}无法写入"),
    "no replica": ("no replica in sync for {}", "{}没有已同步的副本"),
    "unreachable": ("none of its hosts can be reached", "无法连接任何一台主机"),
    "unreachable for": ("none of its hosts could be reached for {}", "{}内无法连接任何一台主机"),
    "no writes for": ("{} took no writes for {}", "{}写入中断 {}"),
    "failover": ("{} took over from {}", "{} 接替了 {}"),
    "down since": ("Since {}: {}.\n{}", "自 {} 起：{}。\n{}"),
    "down for": ("For {} now: {}. {}", "已持续 {}：{}。{}"),
    "no replica since": (
        "Since {}. Writes work, but one more failure would stop them and could lose data.\n{}",
        "自 {} 起。目前可以写入，但再发生一次故障就会中断写入，还可能丢失数据。\n{}",
    ),
    "writes again": ("writes work again. {}", "已恢复写入。{}"),
    "still no replica": (
        "Still {}: one more failure would stop writes again.\n{}",
        "但{}，再发生一次故障又会中断写入。\n{}",
    ),
    "recovered": ("recovered. {}", "已恢复正常。{}"),
    "from to": ("From {} to {}. {}", "{} 至 {}。{}"),
    "nothing to do": ("Nothing to do.", "无需处理。"),
    "replicas missing": (
        "Replicas still missing: {}. See redkeep status",
        "仍缺少 {} 个副本，查看状态：redkeep status",
    ),
    "memory full": ("the memory of {} will be full in {}", "{}的内存将在 {}后写满"),
    "disk full": ("the disk of {} will be full in {}", "主机 {} 的磁盘将在 {}后写满"),
    "no history": ("the history cannot be written: {}", "无法写入历史记录：{}"),
    "no history advice": (
        "Messages are still sent. Make room on the disk with {}, or move this file away if it is damaged.",
        "告警不受影响。请清理 {} 所在的磁盘；如果该文件已损坏，把它移走。",
    ),
    "interrupted": ("redkeep {} was interrupted", "redkeep {} 被中断"),
    "finished": ("the interrupted redkeep {} is no longer pending", "被中断的 redkeep {} 已处理完毕"),
    "how to finish": (
        "It is half done. To finish it: redkeep {}",
        "操作只完成了一部分。继续执行：redkeep {}",
    ),
    "forecast": (
        "This assumes that usage grows as in the last day. When it is full, writes fail.\n{}",
        "按最近一天的增长速度估算。写满后无法写入。\n{}",
    ),
    # causes
    "out of memory": (
        "the memory of {} is full, and its eviction policy removes nothing",
        "{} 的内存已满，按当前的淘汰策略没有键可以淘汰",
    ),
    "needs replica": (
        "{} refuses writes while it has no replica in sync",
        "{} 没有已同步的副本，因此拒绝写入",
    ),
    "cannot save": (
        "{} cannot save its data to disk, and refuses writes until it can",
        "{} 无法把数据写入磁盘，因此拒绝写入",
    ),
    "loading": ("{} has been restarted and is loading its data", "{} 刚重启，正在加载数据"),
    "busy": ("{} is busy with a script", "{} 一直在执行脚本"),
    "wrong password": ("{} refuses the password", "{} 拒绝了 Redkeep 的密码"),
    "not running": ("the server {} is not running", "节点 {} 没有运行"),
    "no answer": ("{} does not answer", "{} 没有响应"),
    "host unreachable": ("the host of {} cannot be reached", "无法连接 {} 所在的主机"),
    "no host reachable": ("this machine reaches none of the hosts", "监控所在的机器无法连接任何一台主机"),
    "unknown cause": ("none of its servers accepts writes", "没有节点接受写入"),
    # advice
    "start replicas": (
        "Start stopped replicas: redkeep apply\nWhy they stopped: redkeep log --hours 1",
        "启动已停止的副本：redkeep apply\n查看停止原因：redkeep log --hours 1",
    ),
    "free memory": (
        "Delete keys, or raise maxmemory in redkeep.yaml and run redkeep apply",
        "删除不需要的键，或者调大 redkeep.yaml 中的 maxmemory，再执行 redkeep apply",
    ),
    "free disk": ("Make room on that host's disk", "清理该主机的磁盘"),
    "wait for loading": ("Writes work again when loading has finished", "加载完成后即可写入"),
    "kill script": ("End the script: redkeep cli {} SCRIPT KILL", "结束该脚本：redkeep cli {} SCRIPT KILL"),
    "rewrite users": (
        "Set the users and passwords again: redkeep apply",
        "重新设置用户和密码：redkeep apply",
    ),
    "check network": (
        "If this machine's network works: redkeep status",
        "先检查这台机器的网络。如果正常，查看状态：redkeep status",
    ),
    "no failover in this mode": (
        "No replica takes over by itself in this mode. Start stopped servers: redkeep apply",
        "单机模式不会自动提升副本。启动已停止的节点：redkeep apply",
    ),
    "failover expected": (
        "A replica should take over by itself. If this lasts: redkeep check",
        "副本会自动接替。如果一直没有恢复，执行诊断：redkeep check",
    ),
    "failover uncertain": (
        "Automatic failover might not be possible. What to do: redkeep check",
        "可能没有副本能自动接替。处理方法：redkeep check",
    ),
    "what to do": ("What to do: {}", "处理方法：{}"),
    # timeline of an incident
    "outage began": ("writes to {} stop: {}", "{}无法写入：{}"),
    "outage ended": ("{} takes writes again, on {}", "{}恢复写入，主节点为 {}"),
    "planned": ("{} is running. Short interruptions are expected.", "正在执行 {}，短暂中断属于正常现象。"),
    "not over": ("Not over yet.", "尚未恢复。"),
    "recovered after": ("Recovered after {}.", "{}后恢复正常。"),
    "replicas in sync": ("every shard has a replica in sync", "所有分片都有已同步的副本"),
    "seconds": ("{:.1f} s", "{:.1f} 秒"),
    "minutes": ("{:.0f} min", "{:.0f} 分钟"),
    "hours": ("{:.1f} h", "{:.1f} 小时"),
}


class Texts:
    """Formats incidents in one language.

    ``check_command`` is set if Redkeep did not create the deployment. Running that command is then the only advice.
    """

    def __init__(self, language: str = "en", mode: str = "sentinel", check_command: str = "") -> None:
        self._language, self._mode, self._check_command = language, mode, check_command
        self._chinese = language == "zh"
        self._space = "" if self._chinese else " "

    def say(self, key: str, *values: object) -> str:
        """Returns a text of ``_TEXTS`` in this language, with the values filled in."""
        english, chinese = _TEXTS[key]
        return (chinese if self._chinese else english).format(*values)

    def sentence(self, text: str) -> str:
        return self.say("sentence", capitalized(text))

    def status(self, probes: Collection[Probe], *, unreachable: bool = False) -> str:
        """Describes the current state in one sentence. ``unreachable`` is true if none of the hosts answers."""
        down = [probe.shard for probe in probes if probe.down]
        if down or unreachable:
            return self.sentence(self.no_writes(down, unreachable=unreachable))
        text = self.say("all shards work", len(probes)) if len(probes) > 1 else self.say("writes work")
        if without_replica := [probe.shard for probe in probes if probe.no_replica_since is not None]:
            text = self.say("but", text, self.say("no replica", self.shards(without_replica)))
        return self.sentence(text)

    def no_writes(self, shards: Collection[int], *, unreachable: bool = False) -> str:
        if unreachable:
            return self.say("unreachable")
        return self.say("take no writes" if len(shards) > 1 else "takes no writes", self.shards(shards))

    def message(self, name: str, incident: Incident, event: IncidentEvent) -> tuple[str, str]:
        """Returns the title and the text of a message.

        The title starts with the deployment's ``name``, so that users can set the name as the keyword that a
        DingTalk bot requires.
        """
        began = clock_time(incident.began)
        no_replica = self.say("no replica", self.shards(incident.without_replica))
        if incident.interrupted and incident.ended:
            title, text = self.say("finished", incident.interrupted), self.say("nothing to do")
        elif incident.interrupted:
            title, text = self.summary(incident), self.situation(incident)
        elif event == "no writes":
            down = incident.down
            title = self.no_writes({o.shard for o in down}, unreachable=incident.unreachable)
            cause, advice = self.cause_and_advice(down, incident.unreachable, incident.failover_possible)
            text = self.say("down since", clock_time(min(o.began for o in down)), cause, advice)
        elif event == "no replica":
            title, text = no_replica, self.say("no replica since", began, self._advice("start replicas"))
        elif event == "writes again":
            title = self.say("writes again", self.summary(incident))
            text = self.say("still no replica", no_replica, self._advice("start replicas"))
        else:
            advice = self.say("replicas missing" if incident.missing else "nothing to do", incident.missing)
            title = self.say("recovered", self.summary(incident))
            text = self.say("from to", began, clock_time(incident.ended or now()), advice)
            text += "".join(f"\n{clock_time(at)} {line}" for at, line in self._log(incident))
        return self.say("title", name, title), text

    def memory_full(self, shard: int, seconds_left: float) -> tuple[str, str]:
        title = self.say("memory full", self.shards([shard]), self.duration(seconds_left))
        return title, self.say("forecast", self._advice("free memory"))

    def disk_full(self, host: str, seconds_left: float) -> tuple[str, str]:
        title = self.say("disk full", host, self.duration(seconds_left))
        return title, self.say("forecast", self.say("free disk"))

    def no_history(self, file: Path, error: str) -> tuple[str, str]:
        """Returns (title, text) of the warning that ``redkeep watch`` cannot write its history file."""
        return self.say("no history", error), self.say("no history advice", file)

    def notice(self, title: str, text: str) -> str:
        """Joins the title and the text of a warning, for the status page."""
        return self._space.join([self.sentence(title), *text.splitlines()])

    def warning(self, findings: Sequence[dict[str, str]]) -> tuple[str, str]:
        """Returns (title, text) of one message about all findings of one rule of ``redkeep check``."""
        title = self.rule_summary(findings[0]["rule"])
        lines = [f"{finding['subject']}: {finding['evidence']}" for finding in findings[:8]]
        return title, "\n".join([*lines, self.say("what to do", findings[0]["fix"])])

    def rule_summary(self, rule: str) -> str:
        """Returns the first paragraph of the help page about a rule of ``redkeep check``."""
        page = files("redkeep").joinpath("pages", self._language, f"{rule}.md")
        return page.read_text(encoding="utf-8").split("\n\n")[1]

    def cause_and_advice(
        self, down: Sequence[Outage], unreachable: bool = False, failover_possible: bool = False
    ) -> tuple[str, str]:
        """Returns the cause of these outages, and what to do about it.

        The error of the former primary has priority over the errors of the other servers.
        """
        if unreachable:
            return self.say("no host reachable"), self._advice("check network")
        usual_advice = "failover expected" if failover_possible else "failover uncertain"
        if self._mode == "standalone":
            usual_advice = "no failover in this mode"
        errors = [(o.primary, o.errors.get(o.primary, "")) for o in down]
        errors += [pair for o in down for pair in o.errors.items()]
        for node, error in errors:
            for prefix, (cause, advice) in _CAUSES.items():
                if error.startswith(prefix):
                    return self.say(cause, node), self._advice(advice or usual_advice, node)
        return self.say("unknown cause"), self._advice(usual_advice)

    def situation(self, incident: Incident) -> str:
        """Describes the current outage with cause and advice, or how to finish an interrupted command. Else empty."""
        if command := incident.interrupted:
            return self.say("how to finish", command if command == "restore" else "apply")
        if not (down := incident.down):
            return ""
        seconds = max(o.seconds(now()) for o in down)
        cause, advice = self.cause_and_advice(down, incident.unreachable, incident.failover_possible)
        if seconds < NO_WRITES_ALERT_S and advice == self.say("failover uncertain"):
            advice = ""  # the replicas might not have answered yet
        return self.say("down for", self.duration(seconds), cause, advice)

    def summary(self, incident: Incident) -> str:
        """Describes an incident in one line."""
        return self.say("separator").join([self.headline(incident), *self._failovers(incident)])

    def headline(self, incident: Incident) -> str:
        """Names the effect of an incident: an interrupted command, no replica in sync, or the time without writes."""
        if incident.interrupted:
            return self.say("interrupted", incident.interrupted)
        if not (durations := incident.without_writes(now())):
            return capitalized(self.say("no replica", self.shards(incident.without_replica)))
        if incident.unreachable:
            return capitalized(self.say("unreachable for", self.duration(max(durations.values()))))
        return self.outage_durations(durations)

    def outcome(self, incident: Incident) -> str:
        """Lists the failovers, and says whether the incident is over."""
        sentences = [self.say("sentence", failover) for failover in self._failovers(incident)]
        if incident.ended:
            sentences.append(self.say("recovered after", self.duration(incident.ended - incident.began)))
        else:
            sentences.append(self.say("not over"))
        return self._space.join(sentences)

    def _failovers(self, incident: Incident) -> list[str]:
        moves = {o.primary: o.primary_after for o in incident.outages if o.failover}  # old -> new primary
        return [] if incident.unreachable else [self.say("failover", new, old) for old, new in moves.items()]

    def timeline(self, incident: Incident) -> list[tuple[float, str]]:
        """Returns (time, text) for each event of the incident, including its first server log events."""
        timeline = self._log(incident)
        for outage in incident.outages:
            shard = self.shards([outage.shard])
            timeline.append(
                (outage.began, self.say("outage began", shard, self.cause_and_advice([outage])[0]))
            )
            if outage.ended:
                timeline.append((outage.ended, self.say("outage ended", shard, outage.primary_after)))
        if incident.ended:
            command = incident.interrupted
            timeline.append(
                (incident.ended, self.say("finished", command) if command else self.say("replicas in sync"))
            )
        return sorted(timeline)

    def _log(self, incident: Incident) -> list[tuple[float, str]]:
        return [
            (at, self.say("title", node, translate(text) if self._chinese else text))
            for at, node, text in incident.log[:_LOG_LINES]
        ]

    def shards(self, shards: Iterable[int]) -> str:
        """Formats shard numbers. Shard 0 stands for an unsharded deployment, and is called "the primary"."""
        numbers = [str(shard) for shard in sorted(shards)]
        if numbers == ["0"]:
            return self.say("primary")
        names = listed(numbers, 8)
        if self._chinese:  # a space between a digit and the Chinese character that follows
            names = "、".join(numbers[:8]) + (f" 等 {len(numbers)} 个" if len(numbers) > 8 else " ")
        return self.say("shards" if len(numbers) > 1 else "shard", names)

    def outage_durations(self, seconds_by_shard: dict[int, float]) -> str:
        """Describes the outage duration of each shard. Shards with equal durations are grouped."""
        groups: dict[str, list[int]] = {}
        for shard, seconds in seconds_by_shard.items():
            groups.setdefault(self.duration(seconds), []).append(shard)
        parts = [self.say("no writes for", self.shards(group), text) for text, group in groups.items()]
        return capitalized(self.say("separator").join(parts))

    def duration(self, seconds: float) -> str:
        if seconds < 100:
            return self.say("seconds", seconds)
        return self.say("minutes", seconds / 60) if seconds < 6000 else self.say("hours", seconds / 3600)

    def _advice(self, key: str, node: str = "") -> str:
        return self.say("what to do", self._check_command) if self._check_command else self.say(key, node)


ENGLISH = Texts()


def incident_json(incident: Incident) -> dict[str, Any]:
    durations = incident.without_writes(now())
    return {
        "time": _utc(incident.began),
        "kind": "change" if incident.planned else "incident",
        "subject": "deployment"
        if incident.interrupted
        else ENGLISH.shards([*durations] or incident.without_replica),
        "text": ENGLISH.summary(incident),
        "ended": _utc(incident.ended) if incident.ended else None,
        "planned": incident.planned or None,
        "without_writes": {str(s): round(n, 3) for s, n in durations.items()},
        "messages": incident.delivered,
        "log": [{"time": _utc(at), "subject": subject, "text": text} for at, subject, text in incident.log],
    }


def capitalized(text: str) -> str:
    return text[:1].upper() + text[1:]


def _utc(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds")


def clock_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at):%H:%M:%S}"
