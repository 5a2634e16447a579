"""Parses application settings (YAML, properties, .env, PHP, JSON), and hides the secrets in them for reports.

The result is a flat dictionary of strings. A password ``0123`` stays ``0123``, and placeholders such as ``@name@`` or
``${NAME}`` are not expanded.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from itertools import count
from typing import Any

import yaml

from redkeep.messages import tr

#: A real settings file stays below these limits. A larger file is data or an attack.
_MAX_KEYS = 5_000
_MAX_BYTES = 1 << 20
_MAX_DEPTH = 60

#: The key of a setting whose value is probably a secret.
_SECRET_KEY = re.compile(
    r"(?:pass(?:wd|word|phrase)?|pwd|secret|token|credential|access[-_.]?key(?:[-_.]?id)?|api[-_.]?key|private[-_.]?key|"
    r"secret[-_.]?(?:key|id)|auth|key[-_.]?base|(?:encrypt(?:ion)?|sign(?:ing)?|jwt|app|aes|mch|merchant|partner|pay|md5|api[-_.]?v\d)[-_.]?key)(?:e?s)?(?:[-_.]?\d+)?$|"
    r"(?<![a-z])(?:db|user|root)?_?pw$|requirepass|masterauth|primaryauth|(?<!primary)(?<!foreign)(?<!public)[-_.]key$|_(?:SALT|SK|AK)$",
    re.IGNORECASE,
)
#: The suffixes that this module adds to a key: a list index as in ``key[0]``, or a Spring profile as in ``key (prod)``.
_KEY_SUFFIX = re.compile(r"(?:\[\d*\]|\s+\([^)]*\))+$")
#: Cloud account access keys, recognized by the prefixes in each cloud's documentation.
_CLOUD_KEYS = {
    "Alibaba Cloud": re.compile(r"\bLTAI[A-Za-z0-9]{12,30}\b"),
    "Tencent Cloud": re.compile(r"\bAKID[A-Za-z0-9]{13,40}\b"),
    "AWS": re.compile(r"\b(?:AKIA|ASIA)[A-Z0-9]{16}\b"),
}
#: In this and the following patterns, the match group ``secret`` is hidden, and the group ``before`` stays visible.
_URL_PASSWORD = re.compile(
    r"(?P<before>(?<=[a-z0-9+.-])://[^\s:/@]*+:)(?P<secret>[^\s@/]++)(?=@)", re.IGNORECASE
)
_URL_PARAMETER = re.compile(
    r"(?P<before>(?:^|[?&;])(?:password|pwd|token|secret)=)(?!\(\d+ characters\))(?P<secret>[^&;\s]+)",
    re.IGNORECASE,
)
#: The older URL form of the Lettuce client: a password without a user name or colon.
_PASSWORD_ONLY_URL = re.compile(
    r"(?P<before>rediss?(?:-[a-z]+)?://)(?P<secret>[^\s:/@]++)(?=@)", re.IGNORECASE
)
#: A placeholder such as ``${NAME:default}``. The default is treated as the value.
_PLACEHOLDER_WITH_DEFAULT = re.compile(r"\$\{[^}:]*:-?(?P<default>[^}]+)\}")
_PLACEHOLDER = re.compile(r"null|\$\{[^}]*\}|@[\w.-]+@|%\w+%|<[^>]+>")


#: If true, the functions below hide nothing (``rescue inspect --reveal``).
REVEAL: ContextVar[bool] = ContextVar("reveal", default=False)


def masked_setting(key: str, value: str) -> dict[str, Any]:
    """Returns a setting for a report, with secrets replaced by their length. Placeholders are not secrets."""
    cloud = cloud_of(value)
    default = _PLACEHOLDER_WITH_DEFAULT.fullmatch(value)
    effective = default["default"] if default else value
    if value and (cloud or is_secret(key)) and not _PLACEHOLDER.fullmatch(effective):
        setting: dict[str, Any] = {"key": key, "secret": True, "characters": len(effective)}
        setting |= {"value": value} if REVEAL.get() else {}
        return setting | ({"cloud": cloud} if cloud else {})
    return {"key": key, "value": value if REVEAL.get() else masked_command(_masked_urls(value))}


def is_secret(key: str) -> bool:
    """Whether the name of a setting suggests a secret."""
    return bool(_SECRET_KEY.search(_KEY_SUFFIX.sub("", key)))


def cloud_of(text: str) -> str:
    """Returns the cloud provider whose access key appears in the text, or ""."""
    return next((cloud for cloud, pattern in _CLOUD_KEYS.items() if pattern.search(text)), "")


def _hidden(secret: str) -> str:
    """Returns what a report shows instead of a secret. Inside a URL, a mark is found only if it begins after a bracket."""
    return "(" + tr("{count} characters)", count=len(secret))


def _masked_urls(text: str) -> str:
    """Replaces secrets in URLs and URL parameters with their length."""
    for pattern in (_URL_PASSWORD, _URL_PARAMETER, _PASSWORD_ONLY_URL):
        text = pattern.sub(lambda m: m["before"] + _hidden(m["secret"]), text)
    return text


_SECRET_VALUE = r"""(?P<secret>"[^"\n]*"|'[^'\n]*'|[^\s"'|;&)]+)"""
_SECRET_OPTION = (
    r"[\w.-]*(?:pass(?:wd|word|phrase)?|pwd|secret|token|credentials?|requirepass|masterauth|"
    r"(?:api|access|secret)[-_.]?key)"
)
#: Secrets in commands: NAME=value, --NAME value, and the password options of specific programs.
_SECRETS_IN_COMMANDS = (
    re.compile(rf"(?P<before>(?<![\w.-]){_SECRET_OPTION}=)(?![$(]){_SECRET_VALUE}", re.IGNORECASE),
    re.compile(rf"(?P<before>(?<!\S)--?{_SECRET_OPTION}\s+)(?![$(-]){_SECRET_VALUE}", re.IGNORECASE),
    re.compile(rf"(?P<before>\b(?:mysql\w*|mariadb[\w-]*|mongo\w*)\b[^|;&\n]*?\s-p)(?![$(]){_SECRET_VALUE}"),
    re.compile(rf"(?P<before>\b(?:redis-cli|valkey-cli)\b[^|;&\n]*?\s-a\s+)(?![$(]){_SECRET_VALUE}"),
    re.compile(rf"(?P<before>\bsshpass\s+-p\s*)(?![$(]){_SECRET_VALUE}"),
    re.compile(
        rf"(?P<before>\b(?:curl|wget)\b[^|;&\n]*?\s(?:-u|--user)[\s=]*[^\s:]+:)(?![$(]){_SECRET_VALUE}"
    ),
)
_QUOTES = "\"'"


def masked_command(text: str) -> str:
    """Replaces the secrets in a command line with their length."""
    if REVEAL.get():
        return text
    for pattern in _SECRETS_IN_COMMANDS:
        text = pattern.sub(lambda m: m["before"] + _hidden(m["secret"].strip(_QUOTES)), text)
    return _masked_urls(text)


def read_settings(name: str, text: str) -> dict[str, str]:
    """Parses a settings file in the format that its name suggests. On a parse error, reads ``key=value`` lines."""
    text = text[:_MAX_BYTES]
    name = name.lower()
    try:
        if name.endswith((".yml", ".yaml")):
            return parse_yaml(text)
        if name.endswith(".json"):
            return dict(_flatten(json.loads(text), "", count(1)))
        if name.endswith((".php", ".py", ".js", ".cjs", ".mjs", ".ts")):
            return _parse_code(text)
    except yaml.YAMLError, ValueError, RecursionError, TypeError:
        pass
    if name.endswith(".properties"):
        settings = parse_key_values(_LINE_CONTINUATION.sub(r"\1", text))
        return {key: _ESCAPED.sub(_unescaped, value) for key, value in settings.items()}
    return parse_key_values(text)


#: Line continuations and escapes of java.util.Properties.
_LINE_CONTINUATION = re.compile(r"(?<!\\)((?:\\\\)*+)\\\r?\n[ \t\f]*+")
_ESCAPED = re.compile(r"\\(?:u([0-9A-Fa-f]{4})|(.))")


def _unescaped(match: re.Match[str]) -> str:
    controls = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
    return chr(int(match[1], 16)) if match[1] else controls.get(match[2], match[2])


#: One of these keys gives the Spring profile that a YAML document belongs to.
_PROFILE_KEYS = ("spring.profiles", "spring.config.activate.on-profile")
#: YAML forbids a value that starts with ``@`` or a backquote, but Maven placeholders start with ``@``.
#: ``parse_yaml`` puts such values in quotes. The groups are the text before the value, the value, and a comment.
_RESERVED_START = re.compile(
    r"^( *+(?:- ++)?(?:[^\s:#\"'][^:#\n]*+: ++)?)([@`](?:[^ \n]++| ++(?!#))*+)( ++#[^\n]*+)?$", re.MULTILINE
)


def parse_yaml(text: str) -> dict[str, str]:
    """Returns the settings of all YAML documents in the text. Raises ``YAMLError``.

    If the document of a Spring profile repeats a key, that key becomes ``key (profile)``.
    """
    text = text.replace("\t", "  ")
    quoted = _RESERVED_START.sub(lambda match: match[1] + "'" + match[2].replace("'", "''") + "'", text)
    settings: dict[str, str] = {}
    for document in yaml.load_all(quoted, Loader=_BoundedLoader):
        flat = dict(_flatten(document, "", count(1)))
        profile = next((flat[key] for key in flat if key in _PROFILE_KEYS), "")
        for key, value in flat.items():
            settings[f"{key} ({profile})" if profile and key in settings else key] = value
    return settings


class _BoundedLoader(yaml.BaseLoader):
    """Loads all values as text. Limits nesting and aliases, which an attacker could use to exhaust the memory."""

    _depth = _aliases = _nodes = 0

    def compose_node(self, parent: Any, index: Any) -> Any:
        if self.check_event(yaml.events.AliasEvent):
            self._aliases += 1
        self._depth += 1
        self._nodes += 1
        if self._depth > _MAX_DEPTH or self._aliases > 1000 or self._nodes > 4 * _MAX_KEYS:
            raise yaml.YAMLError("too deeply nested or too large for a settings file")
        try:
            return super().compose_node(parent, index)
        finally:
            self._depth -= 1


def _flatten(value: Any, key: str, counter: Iterator[int], depth: int = 0) -> Iterator[tuple[str, str]]:
    """Yields each scalar value as text, with a key such as ``a.b[0].c``.

    ``counter`` counts the values that were visited. Values beyond the limits are silently omitted.
    """
    if next(counter) > _MAX_KEYS or depth > _MAX_DEPTH:
        return
    if isinstance(value, Mapping):
        for name, child in value.items():
            yield from _flatten(child, f"{key}.{name}" if key else str(name), counter, depth + 1)
    elif isinstance(value, list):
        for i, child in enumerate(value):
            yield from _flatten(child, f"{key}[{i}]", counter, depth + 1)
    elif key and value is None:
        yield key, ""
    elif key:
        yield key, value if isinstance(value, str) else json.dumps(value)


_QUOTED_BEFORE_COMMENT = re.compile(r"""("[^"]*+"|'[^']*+')\s++#""")
_KEY_VALUE_LINE = re.compile(r"\s*+(?:export\s++)?([A-Za-z_][\w.\[\]-]*+)\s*+[=:](.*)")


def parse_key_values(text: str) -> dict[str, str]:
    """Parses ``key=value`` and ``key: value`` lines, as in .properties, .env and .ini files.

    A key below the line ``[section]`` becomes ``section.key``.
    """
    settings: dict[str, str] = {}
    section = ""
    for line in text.splitlines():
        stripped = line.strip()
        if stripped.startswith("[") and stripped.endswith("]"):
            section = stripped[1:-1] + "."
        if len(settings) < _MAX_KEYS and (match := _KEY_VALUE_LINE.match(line)):
            value = match[2].strip()
            quoted = _QUOTED_BEFORE_COMMENT.match(value)
            settings[section + match[1]] = without_quotes(quoted[1] if quoted else value)
    return settings


def without_quotes(value: str) -> str:
    return value[1:-1] if len(value) > 1 and value[0] == value[-1] and value[0] in _QUOTES else value


#: Matches a name and its literal value in source code: a constant, a variable, or an entry of a dictionary or array.
_ASSIGNMENT = re.compile(
    r"""(?<![\w.-])([A-Za-z_][\w.-]*+)['"]?\]?\s*+(?:=>|[:=,])\s*+(?:[rb]?['"]([^'"\n]{0,2000})['"]|(\d+))"""
)


def _parse_code(text: str) -> dict[str, str]:
    """Extracts literals from PHP, Python and JavaScript. The code is not run, so computed values are missed."""
    settings: dict[str, str] = {}
    for name, value, number in _ASSIGNMENT.findall(text):
        if len(settings) < _MAX_KEYS:
            settings.setdefault(name, value or number)
    return settings


#: Settings to report: where an application listens, what it connects to, and where it keeps files.
_RELEVANT_KEY = re.compile(
    r"redis|valkey|datasource|jdbc|database|mysql|mongo|rabbit|kafka|elastic|nacos|consul|server\.port|(^|[._])port$|"
    r"(^|[._-])(host|url|uri|addr|endpoint|name|profiles?)\b|upload|path|dir|bucket|oss|cos|profile|user|db_",
    re.IGNORECASE,
)


def relevant_settings(settings: Mapping[str, str]) -> list[dict[str, Any]]:
    """Returns up to 200 settings for the report, with their secrets hidden."""
    chosen = [
        (key, value)
        for key, value in settings.items()
        if _RELEVANT_KEY.search(key) or is_secret(key) or cloud_of(value)
    ]
    return [masked_setting(key, value) for key, value in chosen[:200]]
