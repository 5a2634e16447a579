"""Whether CONFIG REWRITE could keep a server that Redkeep did not set up from starting again.

It writes all modules and users into the main file. From 7.0 on, a server refuses to start if it then meets one of them
again, on its command line or in an included file (redis/redis#14178).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from redkeep.messages import tr
from redkeep.model.engine.process import ProcessFacts
from redkeep.model.engine.versions import Engine, Version
from redkeep.model.modules.installed import LoadedModule

#: The rules that the user ``default`` has without a line of its own.
_USUAL_RULE = re.compile(r"on|nopass|#\w+|sanitize-payload|~\*|&\*|\+@all|alldbs|resetchannels")


def rewrite_hazard(
    engine: Engine,
    config: Mapping[str, str],
    modules: Iterable[LoadedModule],
    acl: Iterable[str],
    process: ProcessFacts | None = None,
    *,
    set_at_run_time: Collection[str] = (),
) -> str:
    """Returns what could go wrong, or an empty string. Without ``process``, the server's files are not known.

    ``set_at_run_time`` are users that ACL SETUSER has probably made or changed.
    """
    if engine.version < Version(6, 2) and re.search(r"""[\s"']""", config.get("requirepass", "")):
        return tr("this version writes the password without quotes, and then cannot read its file")
    if engine.version < Version(7, 0):
        return ""
    in_file = process.in_main_file if process else frozenset()
    for module in modules:
        if ("/" in module.path or "." in module.path) and ("loadmodule", module.path) not in in_file:
            return tr(
                "if the module {name} comes from the command line or an included file, the next start would load "
                "it twice, and fail",
                name=module.name,
            )
    lines = (process.settings or {}).get("user", ()) if process else ()
    included = {line.partition(" ")[0] for line in lines}
    for name in () if config.get("aclfile") else _declared_users(acl, config):
        is_new = (
            name in set_at_run_time and name not in included and not (process and "user" in process.options)
        )
        if ("user", name) not in in_file and not is_new:
            return tr(
                "if the user {name} comes from the command line or an included file, the next start would meet it "
                "twice, and fail",
                name=name,
            )
    return ""


def _declared_users(acl: Iterable[str], config: Mapping[str, str]) -> Iterable[str]:
    for _, name, *rules in map(str.split, acl):
        has_own_password = "nopass" not in rules and config.get("requirepass") == ""
        if name != "default" or has_own_password or not all(map(_USUAL_RULE.fullmatch, rules)):
            yield name
