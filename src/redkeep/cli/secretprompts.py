"""Asks, without echo, for the secrets that ``apply`` lacks."""

from __future__ import annotations

import asyncio

from redkeep.cli.alertprompts import ask_heartbeat, ask_recipient
from redkeep.messages import tr
from redkeep.model.typed.prompts import TERMINAL
from redkeep.usecases.apply.services import Secret

#: The consoles' names for the two keys of a bucket.
_KEYS = {
    "AWS_ACCESS_KEY_ID": tr("The bucket's access key ID (SecretId at Tencent Cloud)"),
    "AWS_SECRET_ACCESS_KEY": tr("The bucket's secret access key (SecretKey, AccessKey Secret)"),
}
_SUBJECTS = {
    "backup.environment": tr("A secret of the backup store"),
    "alerts.to": tr("The webhook address or Apprise URL for alerts"),
    "alerts.heartbeat": tr("The URL of the heartbeat"),
    "http_proxy": tr("The URL of the hosts' HTTP proxy, as http://USER:PASSWORD@HOST:PORT"),
    "passwords": tr("A password that the deployment file names"),
}


async def ask_for(secret: Secret) -> str:
    """Returns an empty string for Enter."""
    terminal, loop = TERMINAL.get(), asyncio.get_running_loop()
    if terminal is None:
        return ""
    terminal.say(
        tr("{what}. Your input is not shown.", what=_KEYS.get(secret.variable) or _SUBJECTS[secret.key])
    )
    prompt = (
        tr("{variable} (Enter keeps the hosts' value):", variable=secret.variable)
        if secret.is_doubted
        else tr("{variable} (Enter to skip):", variable=secret.variable)
    )

    def read(text: str) -> str:
        return asyncio.run_coroutine_threadsafe(terminal.ask(text), loop).result() or ""

    if dialogue := {"alerts.to": ask_recipient, "alerts.heartbeat": ask_heartbeat}.get(secret.key):
        return await asyncio.to_thread(dialogue, prompt, read)
    answer = await terminal.ask(prompt) or ""
    return answer if secret.key == "passwords" else answer.strip()
