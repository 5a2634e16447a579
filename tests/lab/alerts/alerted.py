"""A deployment in the lab whose hosts send alerts to a webhook on the lab's internet."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass

from tests.lab.errors import LabError
from tests.lab.site import NAME, Site
from tests.live.receiver import Receiver
from tests.live.servers import until

ALERTS = "alerts: {to: [{env: SHOP_ALERTS}], from: hosts}\n"
BASE = f"/var/lib/redkeep/{NAME}"
TOKEN = "s3cretT0ken"


@dataclass
class Alerted:
    site: Site
    receiver: Receiver
    _read: int = 0

    @property
    def urls(self):
        return {
            "SHOP_ALERTS": f"{self.receiver.url}/{TOKEN}",
            "SHOP_HEARTBEAT": f"{self.receiver.heartbeat_url}/{TOKEN}",
        }

    def news(self):
        """Returns the texts that have arrived since the last call."""
        messages = self.receiver.messages[self._read :]
        self._read += len(messages)
        return [f"{message['title']}\n{message['message']}" for message in messages]

    def on_all(self, command):
        lab = self.site.lab

        def output(host):
            with suppress(LabError):  # it is off, or has just begun to reboot
                return lab.exec(host, command, check=False).stdout

        with ThreadPoolExecutor() as pool:
            return [text for text in pool.map(output, filter(lab.is_on, lab.hosts)) if text is not None]

    def look(self):
        """Does now what the timers would do within a minute, and returns the news."""
        for _ in range(2):  # the first call can join a run that had begun earlier
            self.on_all(f"systemctl start redkeep-{NAME}-alerts.service")
        return self.news()

    def await_news(self):
        """Waits for the timers themselves, and then for one more look."""
        return until(self.news, seconds=300, what="a message") + self.look()

    def block(self, host, *ports):
        """The host cannot reach the webhook, nor these ports."""
        blocked = ", ".join(map(str, (self.receiver.port, *ports)))
        chain = f"chain out {{ type filter hook output priority 0; tcp dport {{ {blocked} }} reject; }}"
        self.site.lab.exec(host, f"nft 'table inet blocked {{ {chain}; }}'")

    def unblock(self, host):
        self.site.lab.exec(host, "nft delete table inet blocked")


@contextmanager
def alerted(lab, folder):
    with closing(lab.call(lambda: Receiver(host="198.51.100.200"))) as receiver:
        yield Alerted(Site.at(lab, folder), receiver)
