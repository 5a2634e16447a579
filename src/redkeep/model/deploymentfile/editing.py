"""Sets keys in the text of a deployment file. Comments, layout and all other keys stay as typed."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any

import yaml

from redkeep.errors import SpecError
from redkeep.messages import tr
from redkeep.model.deploymentfile.load import load, load_with_lines
from redkeep.model.deploymentfile.punctuation import key_name
from redkeep.model.deploymentfile.yamltext import read

#: The keys that lead to a value, and that value as YAML: ``(("settings", "timeout"), "300")``.
Entry = tuple[tuple[str, ...], str]


def yaml_value(value: str) -> str:
    """Returns a server's setting as YAML: a number or a word as it is, anything else in quotes."""
    return value if re.fullmatch(r"\w[\w-]*", value, re.ASCII) else json.dumps(value)


def entry_line(path: Sequence[str], value: str) -> str:
    """Returns the entry as one line: ``settings: {timeout: 300}``."""
    key = yaml_value(path[0])
    return f"{key}: {{{entry_line(path[1:], value)}}}" if len(path) > 1 else f"{key}: {value}"


def with_entries(text: str, filename: str, entries: Sequence[Entry]) -> str:
    """Returns the text with these values. Raises ``SpecError`` unless the result differs in exactly those."""
    # The copy through JSON separates values that an alias shares.
    wanted = json.loads(json.dumps(load_with_lines(text, filename)[1].data))
    try:
        for path, value in entries:
            text = _with_entry(text, path, value)
            _set(wanted, path, read(entry_line(["key"], value), filename).data["key"])
        # An entry can be valid only together with other lines, so both sides are whole files.
        if load(text, filename) == load(json.dumps(wanted, ensure_ascii=False), filename):
            return text
        reason = tr("its form is unusual")
    except yaml.YAMLError, ValueError:
        reason = tr("its form is unusual")
    except SpecError as error:
        reason = tr("it would be invalid: {reason}", reason=error.what)
    lines = "; ".join(entry_line(*entry) for entry in entries)
    raise SpecError(
        tr("the deployment file was not changed, because {reason}", reason=reason),
        where=filename,
        next=tr("add by hand: {lines}", lines=lines),
    )


def _set(data: dict[str, Any], path: Sequence[str], value: Any) -> None:
    for key in path[:-1]:
        if not isinstance(data.get(key), dict):
            data[key] = {}
        data = data[key]
    data[path[-1]] = value


def _with_entry(text: str, path: Sequence[str], value: str) -> str:
    text = re.sub(r"(?m)^([^\S\n]*[\w-]+：)(?=\S)", r"\1 ", text)
    # The loader accepts full-width colons and tabs. These replacements keep every position.
    readable = text.replace("： ", ": ").replace("：\n", ":\n").translate({0x9: " ", 0xA0: " ", 0x3000: " "})
    node = yaml.compose(readable, Loader=yaml.BaseLoader)
    for depth, name in enumerate(path):
        if not isinstance(node, yaml.MappingNode):
            raise ValueError(name)
        spelled = str if (depth, path[0]) == (1, "accounts") else key_name  # App and app are two accounts
        key, child = next(
            (pair for pair in node.value if spelled(str(pair[0].value)) == spelled(name)), (None, None)
        )
        if key is None or child is None:
            return _add(text, node, path[depth:], value)
        rest = path[depth + 1 :]
        if child.start_mark.index < key.end_mark.index:  # an alias: its value stands elsewhere
            raise ValueError(name)
        if not rest or isinstance(child, yaml.ScalarNode):  # the latter is a section without keys
            new = f"{{{entry_line(rest, value)}}}" if rest else value
            start, end = child.start_mark.index, _end(child)
            if start == end or (isinstance(child, yaml.SequenceNode) and not child.flow_style):
                return _replace_block(text, key, child, new)
            return text[:start] + new + text[end:]
        node = child
    raise ValueError(path)


def _replace_block(text: str, key: Any, child: Any, value: str) -> str:
    """Gives a value to a key that has none, or adds the missing items to a list that has one item on each line."""
    if isinstance(child, yaml.ScalarNode):
        colon = key.end_mark.index + len(re.split("[:：]", text[key.end_mark.index :], maxsplit=1)[0]) + 1
        return f"{text[:colon]} {value}{text[colon:]}"
    present = {str(item.value).lower().replace(" ", "|") for item in child.value}
    items = [item for item in yaml.load(value, Loader=yaml.BaseLoader) if item not in present]  # noqa: S506  only text
    indent = _indent(text, child.value[-1])
    return _after_line(text, _end(child), [f"{indent}- {json.dumps(item)}" for item in items])


def _add(text: str, mapping: Any, path: Sequence[str], value: str) -> str:
    if mapping.flow_style:
        at = _end(mapping.value[-1][1]) if mapping.value else mapping.end_mark.index - 1
        return f"{text[:at]}{', ' if mapping.value else ''}{entry_line(path, value)}{text[at:]}"
    indent = _indent(text, mapping.value[0][0])
    lines = [f"{indent}{'  ' * depth}{yaml_value(name)}:" for depth, name in enumerate(path)]
    lines[-1] += f" {value}"
    return _after_line(text, _end(mapping), lines)


def _end(node: Any) -> int:
    """The position after a value's last character. PyYAML lets a block end only at the next key, after any comments."""
    if isinstance(node, yaml.ScalarNode) or node.flow_style:
        return int(node.end_mark.index)
    if isinstance(node, yaml.SequenceNode):
        return max(map(_end, node.value))
    return max(_end(part) for pair in node.value for part in pair)


def _indent(text: str, node: Any) -> str:
    line = text[text.rfind("\n", 0, node.start_mark.index) + 1 :]
    return line[: len(line) - len(line.lstrip())]


def _after_line(text: str, position: int, lines: Sequence[str]) -> str:
    end = text.find("\n", position - 1)
    head, tail = (f"{text}\n", "") if end < 0 else (text[: end + 1], text[end + 1 :])
    return head + "".join(f"{line}\n" for line in lines) + tail
