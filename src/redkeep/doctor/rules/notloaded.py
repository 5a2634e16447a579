"""The rule on data files that a server has not loaded. ``model/datafiles/unloadedkeys.py`` finds them."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from redkeep.doctor.registry import FindingDraft, rule
from redkeep.doctor.rulehelpers.commands import login_user_name, on_host, tls_options
from redkeep.messages import tr
from redkeep.messages.lists import listed
from redkeep.messages.text import Command
from redkeep.model.advice import SUBJECT, Run
from redkeep.model.datafiles.unloadedkeys import unloaded_files
from redkeep.model.doctor.checkup import Checkup, Node
from redkeep.observe.containerfacts import container_name


@rule("data-not-loaded", "error", needs=("config", "process", "folder"))
def data_not_loaded(checkup: Checkup) -> Iterator[FindingDraft]:
    for node, view in checkup.primaries:
        if not (process := node.process):
            continue
        files, folder = unloaded_files(view, process), node.setting("dir") or ""
        if process.gate:  # an edit of ``persistence`` leaves other files behind on purpose
            files = [file for file in files if file.name == node.setting("dbfilename")]
        if not files:
            continue
        names = [file.name for file in files]
        is_elsewhere = process.data_folder and not process.data_folder.is_at_its_path
        yield FindingDraft(
            node.name,
            tr(
                "it has not loaded the data in {files}. Keys in its memory: {keys} (appendonly {appendonly}, "
                "dbfilename {dbfilename})",
                files=listed(posixpath.join(folder, name) for name in names),
                keys=view.keys,
                appendonly=node.setting("appendonly"),
                dbfilename=node.setting("dbfilename"),
            ),
            list(_fix(checkup, node, f"/proc/{process.pid}/cwd" if is_elsewhere else folder, names)),
            severity="error" if files[0].is_certain else "warning",
        )


def _fix(checkup: Checkup, node: Node, folder: str, names: Sequence[str]) -> Iterator[str]:
    copy = f"not-loaded-{node.address.port}-{checkup.time:%Y%m%d-%H%M%S}"
    sources = dict.fromkeys("./" + name.partition("/")[0] for name in names)
    yield tr(
        "do not stop the server, and do not let it save. First copy the files, as root or as the server's user:"
    )
    yield on_host(
        checkup,
        node,
        f"(cd {shlex.quote(folder)} && mkdir -m 700 {copy} && cp -RHp {shlex.join(sources)} {copy})",
    )
    # The printed ``rescue redis`` gets no options for such a login, and does not connect through SSH.
    has_other_login = tls_options(checkup, node)[1:] or "--allow-clear-text" in SUBJECT.get().options
    if not checkup.spec and (has_other_login or (checkup.entered and not node.container)):
        yield tr(
            "to load them, stop the server, copy them back from {copy}, and start it with its earlier settings. It "
            "then lacks the writes since its last start; to keep those too, see {explain}",
            copy=copy,
            explain=Run("explain", "data-not-loaded"),
        )
    else:
        yield from _import_commands(checkup, node, folder, copy, names[0])
    yield tr(
        "if the next check still names files that you no longer need, move them out of {folder}",
        folder=folder,
    )


def _import_commands(checkup: Checkup, node: Node, folder: str, copy: str, name: str) -> Iterator[str]:
    yield tr("if you need their keys, add them to the running server. Keys that it has keep their values:")
    pack = shlex.join(["tar", "-C", folder, "-cf", "-", copy])
    if (remote := on_host(checkup, node, pack)) != pack or folder.startswith("/proc/"):
        yield Command(f"{remote} | tar -xf -")
    else:
        copy = posixpath.join(folder, copy)
    user = login_user_name(checkup, node)
    scheme = "rediss" if tls_options(checkup, node) else "redis"
    url = f"{scheme}://{quote(user, safe='') + '@' if user else ''}{node.address}"
    url = str(container_name(checkup, node) or url)
    yield Run(
        "rescue redis", f"{copy}/{name}", "--into", SUBJECT.get().file if checkup.spec else url
    ).conditional
