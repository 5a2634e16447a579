"""What the owner's hosts run beside Redis: Debian's Docker with an application in a Compose network, and MariaDB."""

import shlex
import textwrap
import time
from pathlib import Path

from .serverimage import server_image

#: No registry is needed: a container mounts its host's /usr, so the image has only links.
IMAGE = "lab-host"
_DOCKER = f"""
set -e
groupadd -f docker # another layer can hide it
mkdir -p /etc/docker /tmp/image/usr /tmp/image/tmp
# The host's disk is an overlay, which cannot carry another one.
echo '{{"storage-driver": "vfs"}}' >/etc/docker/daemon.json
systemctl enable -q --now containerd.service docker.socket docker.service
cd /tmp/image && for name in bin sbin lib lib64; do ln -sfn usr/$name $name; done
tar c . | docker import - {IMAGE}
"""
_MARIADB = """
set -e
cat >/etc/mysql/mariadb.conf.d/90-tenant.cnf <<'END'
[mysqld]
innodb_buffer_pool_size=16M
key_buffer_size=1M
max_heap_table_size=1G
init_file=/etc/mysql/hold.sql
END
cat >/etc/mysql/hold.sql <<'END'
CREATE DATABASE IF NOT EXISTS shop;
CREATE TABLE IF NOT EXISTS shop.held (page VARBINARY(16000)) ENGINE=MEMORY;
{fill}
END
systemctl enable -q mariadb.service
systemctl restart mariadb.service
mariadb -Ne 'SELECT COUNT(*) FROM shop.held' | grep -v '^0$'
"""
#: What MariaDB holds without any table.
_IDLE_BYTES = 80 << 20


def _fill(size, table="shop.held"):
    return f"INSERT INTO {table} SELECT REPEAT('x', 16000) FROM shop.seq_1_to_{max(1, size // 16100)};"


class Tenants:
    """``run`` runs a command as root on the host with the given name. All of this survives a reboot."""

    def __init__(self, run, root_of):
        self._run, self._root_of = run, root_of

    def docker(self, host):
        """Needs the layer "docker"."""
        self._run(host, _DOCKER, timeout=300)

    def compose(self, host, project, command="sleep infinity", *, lines="", more="", variables=None):
        """Starts the service ``app`` in a network of its own. ``lines`` are added to it, and ``more`` to the file."""
        folder = self._root_of(host) / "srv" / project
        folder.mkdir(exist_ok=True)
        service = f"image: {IMAGE}\ncommand: {command}\nrestart: always\nstop_signal: SIGKILL\nvolumes: ['/usr:/usr:ro']\n"
        text = f"services:\n  app:\n{textwrap.indent(service, '    ')}{lines}\n{more}\n"
        (folder / "docker-compose.yml").write_text(text)
        (folder / ".env").write_text(
            "".join(f"{name}={value}\n" for name, value in (variables or {}).items())
        )
        self._run(host, f"cd /srv/{project} && docker-compose up -d", timeout=300)

    def server_image(self, host, tag, program):
        """Makes an image that behaves like the official one, from a server program of this machine. Needs Docker."""
        (self._root_of(host) / "srv/image.tar").write_bytes(server_image(program))
        changes = (
            "VOLUME /data",
            "WORKDIR /data",
            'ENTRYPOINT ["/bin/entrypoint"]',
            f'CMD ["{Path(program).name}"]',
        )
        options = " ".join(f"-c {shlex.quote(change)}" for change in (*changes, "ENV PATH=/bin"))
        self._run(host, f"docker import {options} /srv/image.tar {tag} && rm /srv/image.tar", timeout=300)

    def project(self, host, name, text, files=None):
        """Writes a whole Compose file, and further files beside it, and starts its services."""
        folder = self._root_of(host) / "srv" / name
        folder.mkdir(exist_ok=True)
        for file, content in {"docker-compose.yml": text, **(files or {})}.items():
            (folder / file).write_text(content)
        self.run_compose(host, name, "up -d")

    def run_compose(self, host, project, arguments):
        return self._run(host, f"cd /srv/{project} && docker-compose {arguments}", timeout=300)

    def inside(self, host, project, command, **options):
        return self._run(host, f"docker exec {project}_app_1 bash -c {shlex.quote(command)}", **options)

    def mariadb(self, host, size):
        """Starts a MariaDB that holds about ``size`` bytes. Needs the layer "mariadb"."""
        self._run(host, _MARIADB.format(fill=_fill(size - _IDLE_BYTES)), timeout=300)

    def grow(self, host, size):
        """MariaDB takes that many more bytes, until its next start."""
        table = f"shop.more{time.time_ns()}"  # one table holds at most 1 GB
        statements = f"CREATE TABLE {table} LIKE shop.held; {_fill(size, table)}"
        self._run(host, f"mariadb -e {shlex.quote(statements)}", timeout=300)
