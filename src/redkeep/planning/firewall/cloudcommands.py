"""Writes security group rules as commands for Tencent Cloud's ``tccli`` and Alibaba Cloud's ``aliyun``.

The commands add rules to an existing group. The scripts in ``runbooks/`` create a group, and use the same variables.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from redkeep.model.deploymentfile.spec import Spec
from redkeep.model.slots import SlotRange, to_ranges
from redkeep.planning.firewall.rules import InboundRule

#: Both clouds accept at most this number of rules in one request.
_RULES_PER_REQUEST = 100
_GROUP = '--region "${REGION:?}" \\\n  --SecurityGroupId "${GROUP:?}"'
#: Stands for the applications' addresses if they are not known.
APPLICATIONS = '"${APPLICATIONS:?}"'

#: The source as a shell word, whether it is IPv6, and the ports.
_Rule = tuple[str, bool, SlotRange]


def cloud_commands(spec: Spec, rules: Iterable[InboundRule]) -> dict[str, str]:
    """Returns program -> shell text. All hosts get the same rules, because hosts usually share a group."""
    ports: dict[tuple[str, bool], set[int]] = defaultdict(set)
    for rule in rules:
        source = APPLICATIONS if rule.lacks_source(spec) else rule.source
        ports[source, ":" in rule.source].update(SlotRange(rule.first, rule.last))
    merged = [(*source, span) for source, numbers in ports.items() for span in to_ranges(numbers)]
    requests = [merged[i : i + _RULES_PER_REQUEST] for i in range(0, len(merged), _RULES_PER_REQUEST)]
    writers = {"tccli": _tencent, "aliyun": _alibaba} if requests else {}
    return {name: "\n".join(write(request) for request in requests) for name, write in writers.items()}


def _tencent(rules: list[_Rule]) -> str:
    def policies() -> Iterator[str]:
        for source, ipv6, span in rules:
            value = f"'{source}'" if source == APPLICATIONS else source
            key = "Ipv6CidrBlock" if ipv6 else "CidrBlock"
            yield f'  {{"Protocol": "TCP", "Port": "{span}", "Action": "ACCEPT",\n   "{key}": "{value}"}}'

    policy_set = '{"Ingress": [\n' + ",\n".join(policies()) + "]}"
    return f"tccli vpc CreateSecurityGroupPolicies {_GROUP} --SecurityGroupPolicySet '{policy_set}'"


def _alibaba(rules: list[_Rule]) -> str:
    lines = [f"aliyun ecs AuthorizeSecurityGroup {_GROUP}"]
    for number, (source, ipv6, span) in enumerate(rules, start=1):
        option = f"--Permissions.{number}"
        lines.append(f"  {option}.IpProtocol tcp {option}.PortRange {span.first}/{span.last}")
        lines.append(f"  {option}.{'Ipv6SourceCidrIp' if ipv6 else 'SourceCidrIp'} {source}")
    return " \\\n".join(lines)
