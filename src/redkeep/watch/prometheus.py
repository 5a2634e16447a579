"""``redkeep watch --prometheus``: writes a scrape configuration, alert rules and a Grafana dashboard.

The files are alike for all deployment modes: no alert counts primaries, and redis_exporter scrapes each server directly.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import yaml

from redkeep.errors import UsageError
from redkeep.messages import tr
from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.events import Approve
from redkeep.usecases.url import url
from redkeep.watch.deployments import WatchedDeployment
from redkeep.watch.page.content import PORT
from redkeep.watch.probes.connections import run_probes
from redkeep.watch.probes.probe import Probe

_EXPORTER_ADDRESS = "127.0.0.1:9121"
#: alert -> (severity, duration, expression, summary)
_RULES = {
    "NoWrites": (
        "critical",
        "5s",
        "redkeep_shard_writable == 0",
        "shard {{ $labels.shard }} takes no writes",
    ),
    "ReplicaMissing": (
        "warning",
        "5m",
        "redkeep_shard_replicas_missing > 0",
        "shard {{ $labels.shard }} lacks {{ $value }} replicas",
    ),
    "NotHealthy": (
        "warning",
        "5m",
        "redkeep_healthy == 0 unless on (deployment) redkeep_shard_writable == 0",
        "redkeep status reports a problem",
    ),
    "AlertsNotDelivered": (
        "warning",
        "5m",
        "redkeep_alerts_delivered == 0",
        "the messages of redkeep watch do not reach {{ $labels.recipient }}",
    ),
    "MemoryFullSoon": (
        "warning",
        "10m",
        "redkeep_shard_memory_full_seconds < 86400",
        "the memory of shard {{ $labels.shard }} will be full in {{ $value | humanizeDuration }}",
    ),
    "WatchStopped": (
        "critical",
        "1m",
        'up{job="redkeep"} == 0 or time() - redkeep_watch_last_look_seconds > 60',
        "redkeep watch on {{ $labels.instance }} has stopped monitoring",
    ),
}
_SHARD, _SERVER = "shard {{shard}}", "{{instance}}"
#: Title, unit, legend and query of each Grafana panel. In a query, %s stands for the selector of the deployment.
_PANELS = (
    ("Shard takes writes", "none", _SHARD, "redkeep_shard_writable{%s}"),
    ("Slowest write", "s", _SHARD, "redkeep_shard_slowest_write_seconds{%s}"),
    ("Replicas missing", "none", _SHARD, "redkeep_shard_replicas_missing{%s}"),
    ("Commands per second", "ops", _SERVER, "rate(redis_commands_processed_total{%s}[1m])"),
    ("Memory", "bytes", _SERVER, "redis_memory_used_bytes{%s}"),
    (
        "Memory used, in percent of maxmemory",
        "percentunit",
        _SERVER,
        "redis_memory_used_bytes{%s} / (redis_memory_max_bytes{%s} > 0)",
    ),
    ("Clients", "none", _SERVER, "redis_connected_clients{%s}"),
    ("Keys removed because memory was full", "ops", _SERVER, "rate(redis_evicted_keys_total{%s}[5m])"),
)


async def write(
    spec: Spec,
    file: Path,
    folder: Path,
    page_port: int,
    *,
    approve: Approve,
    external: WatchedDeployment | None,
) -> dict[Path, str]:
    """Writes the files, and returns path -> purpose. Raises ``UsageError`` if the folder is not writable.

    ``page_port`` is the port of the status page, or 0 for the default. ``external`` is set if Redkeep did not create
    the deployment.
    """
    if external:
        probes: dict[int, Probe] = {}
        async with run_probes(external, probes):
            servers = [name for probe in probes.values() for name in probe.nodes]
        access, tls = external.access, external.targets[0].tls
        user, password, ca = access.user, access.password, str(access.ca.resolve()) if access.ca else ""
    else:
        urls = await url(spec, file, approve=approve, user="watch", by_name=False)
        servers, tls = [str(address) for address in urls.servers], urls.tls
        user, password, ca = urls.user, urls.password or "", urls.ca
    scheme = "rediss" if tls else "redis"
    # The exporter has no way to a container without a published port.
    targets = [f"{scheme}://{server}" for server in servers if not server.startswith("docker://")]
    login = {"REDIS_USER": user, "REDIS_PASSWORD": password, "REDIS_EXPORTER_TLS_CA_CERT_FILE": ca}
    scrape_config = _yaml(_scrape_config(spec.name, targets, page_port or PORT))
    environment = "".join(f"{name}={value}\n" for name, value in login.items() if value)
    files = {
        "prometheus.yml": (scrape_config, tr("start Prometheus with it, or copy its jobs")),
        "redkeep-rules.yml": (_yaml(_rules()), "alert rules"),
        "dashboard.json": (json.dumps(_dashboard(), indent=1), tr("import it in Grafana")),
        "exporter.env": (environment, tr("environment variables for redis_exporter; contains a password")),
    }
    try:
        folder.mkdir(parents=True, exist_ok=True)  # noqa: ASYNC240
        for name, (text, _) in files.items():
            (folder / name).touch()
            (folder / name).chmod(0o600 if name.endswith(".env") else 0o644)
            (folder / name).write_text(text, encoding="utf-8")
    except OSError as error:
        raise UsageError(
            tr("the files cannot be written: {reason}", reason=error.strerror),
            where=str(folder),
            next=tr("choose another folder"),
        ) from None
    return {folder / name: purpose for name, (_, purpose) in files.items()}


def _scrape_config(name: str, targets: list[str], page_port: int) -> dict[str, Any]:
    return {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": ["redkeep-rules.yml"],
        "scrape_configs": [
            {"job_name": "redkeep", "static_configs": [{"targets": [f"127.0.0.1:{page_port}"]}]},
            {
                "job_name": "redis_exporter",
                "metrics_path": "/scrape",
                "static_configs": [{"targets": targets, "labels": {"deployment": name}}],
                "relabel_configs": [
                    {"source_labels": ["__address__"], "target_label": "__param_target"},
                    {"source_labels": ["__address__"], "regex": "rediss?://(.*)", "target_label": "instance"},
                    {"target_label": "__address__", "replacement": _EXPORTER_ADDRESS},
                ],
            },
        ],
    }


def _rules() -> dict[str, Any]:
    rules = [
        {
            "alert": alert,
            "expr": expression,
            "for": duration,
            "labels": {"severity": severity},
            "annotations": {"summary": f"{{{{ $labels.deployment }}}}: {text}"},
        }
        for alert, (severity, duration, expression, text) in _RULES.items()
    ]
    return {"groups": [{"name": "redkeep", "rules": rules}]}


def _dashboard() -> dict[str, Any]:
    source = {"type": "prometheus", "uid": "${source}"}
    panels: list[dict[str, Any]] = []
    for i, (title, unit, legend, query) in enumerate(_PANELS):
        expression = query.replace("%s", 'deployment="$deployment"')
        panels.append(
            {
                "id": i + 1,
                "type": "timeseries",
                "title": title,
                "datasource": source,
                "gridPos": {"h": 8, "w": 12, "x": i % 2 * 12, "y": i // 2 * 8},
                "targets": [{"refId": "A", "datasource": source, "expr": expression, "legendFormat": legend}],
                "fieldConfig": {"defaults": {"unit": unit, "min": 0}, "overrides": []},
            }
        )
    # The first panel shows two states instead of a curve.
    states = {"0": {"text": "no writes", "color": "red"}, "1": {"text": "writes", "color": "green"}}
    panels[0]["type"] = "state-timeline"
    panels[0]["fieldConfig"]["defaults"]["mappings"] = [{"type": "value", "options": states}]
    deployments_query = "label_values(redkeep_shard_writable, deployment)"
    return {
        "title": "Redkeep",
        "uid": "redkeep",
        "schemaVersion": 36,
        "refresh": "5s",
        "time": {"from": "now-1h", "to": "now"},
        "templating": {
            "list": [
                {"name": "source", "label": "Prometheus", "type": "datasource", "query": "prometheus"},
                {
                    "name": "deployment",
                    "label": "Deployment",
                    "type": "query",
                    "datasource": source,
                    "query": {"query": deployments_query, "refId": "deployment"},
                    "refresh": 2,
                },
            ]
        },
        "panels": panels,
    }


def _yaml(document: dict[str, Any]) -> str:
    return yaml.safe_dump(document, sort_keys=False, width=120)
