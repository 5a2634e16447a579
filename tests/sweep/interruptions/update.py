"""``update`` from a flawed package to a fixed one. The application writes all the time."""

from tests.lab.images.repackaged import FIXED, FLAWED, offer_flawed, outdated_processes, publish, revision
from tests.sweep.deployment import Fault

from .scene import FIRST_WRITES, Scene


class Update(Scene):
    reusable = False

    def __init__(self, deployment, stack):
        self._lab = deployment.place.lab
        self._hosts = [host["name"] for host in deployment.base.file["hosts"]]
        offer_flawed(self._lab, self._hosts)
        super().__init__(deployment, stack)
        self.app.fill(FIRST_WRITES)
        self.app.start()

    def prepare(self):
        publish(self._lab, self._hosts, FLAWED, FIXED)
        return ("update",)

    def check(self):
        self.check_data()
        for host in self._hosts:
            if revision(self._lab, host) != FIXED or outdated_processes(self._lab, host):
                raise Fault("outdated", f"{host} still has the old package, or runs its program")
