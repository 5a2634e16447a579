"""Sets a running host up as a cloud's image would be: language, root password, firewall. The settings survive a reboot."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from typing import Literal

_FIREWALLS = {
    "ufw": "ufw allow 22/tcp && ufw --force enable && systemctl enable --now ufw.service",
    "firewalld": "systemctl enable --now firewalld.service && firewall-cmd --state",
}


class Setup:
    """``run`` runs a command as root on the host with the given name, and raises an error if it fails."""

    def __init__(self, run: Callable[[str, str], object]) -> None:
        self._run = run

    def chinese(self, name: str) -> None:
        """Gives logins ``LANG=zh_CN.UTF-8``. Needs the layer "chinese"."""
        write = "echo LANG=zh_CN.UTF-8 | tee /etc/default/locale >/etc/locale.conf"
        self._run(name, f"locale -a | grep zh_CN && {write}")

    def password_only(self, name: str, password: str, user: str = "root") -> None:
        """Lets the user log in with this password, and removes the user's SSH keys."""
        self._run(
            name,
            f"""set -e
echo {shlex.quote(f"{user}:{password}")} | chpasswd
rm -rf ~{user}/.ssh
printf 'PermitRootLogin yes\\nPasswordAuthentication yes\\n' >/etc/ssh/sshd_config.d/00-password.conf
systemctl restart ssh.service""",
        )

    def firewall(self, name: str, kind: Literal["ufw", "firewalld"]) -> None:
        """Starts a firewall that lets only SSH in. Needs the layer of that name; "rocky8" always has firewalld."""
        self._run(name, _FIREWALLS[kind])
