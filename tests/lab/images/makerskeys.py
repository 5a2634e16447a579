"""The keys and signatures of the stand-ins for the makers' repositories (makers.py)."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path

from tests.lab.errors import output_of

from .bases import image_of, run_isolated, run_over

_NAME = "Redkeep test lab <lab@example.invalid>"


def make_certificates(names: Sequence[str], folder: Path) -> None:
    """Writes ca.crt, and server.pem with a key and a certificate for these host names."""
    new = "openssl req -x509 -days 30 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    script = f"""
{new} -keyout ca.key -out ca.crt -subj '/CN=Redkeep test lab' -addext keyUsage=keyCertSign
{new} -keyout server.key -out server.crt -subj /CN={names[0]} -CA ca.crt -CAkey ca.key \\
    -addext subjectAltName=DNS:{",DNS:".join(names)} -addext basicConstraints=CA:FALSE
cat server.key server.crt >server.pem
"""
    output_of(["env", "-C", str(folder), "sh", "-ec", script])


class SigningKey:
    """A new RSA key of OpenPGP. gpg runs in a PID namespace, so that its agent ends with it."""

    def __init__(self, home: Path) -> None:
        shutil.rmtree(home, ignore_errors=True)
        home.mkdir(mode=0o700)
        self._home = home
        # Dated back, because a host whose clock is behind would refuse a key from the future.
        script = f"""
gpg --batch --faked-system-time 20250101T000000 --passphrase '' --quick-generate-key '{_NAME}' rsa3072 sign never
gpg --armor --export >public.asc
gpg --with-colons --list-keys | grep ^fpr | cut -d: -f10 >fingerprint
"""
        self._run(script, home)
        self.public = (home / "public.asc").read_text()
        self.fingerprint = (home / "fingerprint").read_text().strip()

    def sign_release(self, folder: Path) -> None:
        """Writes Release.gpg and InRelease."""
        script = """
gpg --batch --yes --armor --detach-sign --output Release.gpg Release
gpg --batch --yes --clearsign --output InRelease Release
"""
        self._run(script, folder)

    def sign_rpms(self, folder: Path, packages: list[str], *, and_list: bool) -> None:
        """Signs these packages of the folder, and lists all its packages. With ``and_list``, also signs the list."""
        sign = f"rpmsign --define '_gpg_name {self.fingerprint}' --define '__gpg /usr/bin/gpg' --resign"
        inside = f"""
cd /repository
for package in {shlex.join(packages)}; do {sign} "$package"; done
createrepo_c --quiet .
"""
        if and_list:
            inside += "gpg --batch --yes --armor --detach-sign repodata/repomd.xml"
        script = f"""
mkdir /mnt/root/repository
mount --bind {shlex.quote(str(folder))} /mnt/root/repository
mount --rbind /dev /mnt/root/dev
mount -t proc proc /mnt/root/proc
cp -a {shlex.quote(str(self._home))} /mnt/root/key
GNUPGHOME=/key chroot /mnt/root sh -ec {shlex.quote(inside)}
"""
        run_over(image_of("rocky8", ()), script)

    def _run(self, script: str, folder: Path) -> None:
        # The agent's socket is below /run/user/0 if that exists, and would stay there.
        script = f"mount -t tmpfs tmpfs /run\n{script}"
        run_isolated(["env", "-C", str(folder), f"GNUPGHOME={self._home}", "sh", "-ec", script])
