"""A Compose project with a Redis and an application that logs its acknowledged writes."""

import time
from dataclasses import dataclass
from itertools import pairwise

import yaml

from tests.lab.lab import Lab
from tests.lab.machines.tenants import IMAGE
from tests.live.servers import available, until

#: Logs in as most libraries do, without a user name. Each line of its log is a key and the time of the reply.
_WRITER = """\
import os, socket, time, urllib.parse, uuid
url, run, number = urllib.parse.urlsplit(os.environ["REDIS_URL"]), uuid.uuid4().hex[:6], 0
log = open("/log/acknowledged", "a", buffering=1)
while True:
    try:
        with socket.create_connection((url.hostname, url.port or 6379), 30) as server, server.makefile("rb") as replies:
            def call(*words):
                server.sendall((f"*{len(words)}\\r\\n" + "".join(f"${len(w)}\\r\\n{w}\\r\\n" for w in words)).encode())
                return replies.readline() == b"+OK\\r\\n"
            works = not url.password or call("AUTH", urllib.parse.unquote(url.password))
            while works:
                number += 1
                key = f"{socket.gethostname()}:{run}:{number}"
                if works := call("SET", key, "1"):
                    print(key, time.time(), file=log)
                time.sleep(0.01)
    except OSError:
        pass
    time.sleep(0.02)
"""


@dataclass
class Shop:
    lab: Lab
    host: str
    name: str = "shop"

    def start(self, command="redis-server", password="", program=None, subnet="", **redis):
        self.lab.tenants.server_image(self.host, f"redis-{self.name}", program or available()[0].path)
        app = {
            "image": IMAGE,
            "hostname": f"{self.name}-{self.host}",
            "command": "python3 /log/writer.py",
            "stop_signal": "SIGKILL",
            "restart": "always",
            "volumes": ["/usr:/usr:ro", ".:/log"],
            "environment": {"REDIS_URL": f"redis://{f':{password}@' if password else ''}redis:6379/0"},
            "depends_on": ["redis"],
        }
        redis = {"image": f"redis-{self.name}", "command": command, "volumes": ["data:/data"], **redis}
        self.file = {"services": {"app": app, "redis": redis}, "volumes": {"data": {}}}
        if subnet:
            self.file["networks"] = {"default": {"ipam": {"config": [{"subnet": subnet}]}}}
        self.lab.tenants.project(
            self.host, self.name, yaml.dump(self.file), {"writer.py": _WRITER, "acknowledged": ""}
        )
        self.wait_for_writes()
        return self

    def edit(self, lines):
        """Adds the lines that ``migrate`` has printed, and starts the changed services again."""
        for name, changes in yaml.safe_load(lines)["services"].items():
            service = self.file["services"][name]
            service["extra_hosts"] = changes["extra_hosts"]
            service["environment"] |= changes.get("environment", {})
        self.lab.tenants.project(self.host, self.name, yaml.dump(self.file))
        self.wait_for_writes()

    def compose(self, arguments):
        return self.lab.tenants.run_compose(self.host, self.name, arguments)

    def cli(self, *words):
        return self.lab.exec(self.host, f"docker exec {self.name}_redis_1 redis-cli {' '.join(words)}").stdout

    @property
    def address(self):
        template = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
        return self.lab.exec(self.host, f"docker inspect -f '{template}' {self.name}_redis_1").stdout.strip()

    @property
    def log(self):
        text = (self.lab.root_of(self.host) / "srv" / self.name / "acknowledged").read_text()
        return [(key, float(at)) for key, at in map(str.split, text.split("\n")[:-1])]

    def wait_for_writes(self):
        count = len(self.log)
        until(lambda: len(self.log) > count + 30, seconds=30, what="the application's writes")

    def longest_pause(self, since):
        times = [at for _, at in self.log if since <= at <= time.time()]
        return max(later - earlier for earlier, later in pairwise(times))
