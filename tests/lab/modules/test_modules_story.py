"""Documents and search results stay equal through all that happens to a deployment."""

import pytest

from tests.lab.images.repackaged import FIXED, offer_flawed, publish
from tests.lab.site import Site, eventually
from tests.lab.updates.test_update import update, writes
from tests.live.servers import until
from tests.modules import JSON, SEARCH, install

from .test_modules_backup import BOTH, HOURLY, SHARED, back_up, restore, stored_second
from .test_modules_lab import HOSTS, SENTINEL, send

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(1800)]

QUESTIONS = ("NOTE.GET note", "NOTE.LABELED", "FT.SEARCH index hello")


def test_from_added_modules_to_the_loss_of_all_hosts(fresh_lab, tmp_path):
    four, spare = [*HOSTS, "a14"], ["a21", "a22", "a23"]
    site = Site.at(lab := fresh_lab([*four, *spare], shared=SHARED), tmp_path)
    offer_flawed(lab, four)
    site.write(SENTINEL + HOURLY, only=HOSTS)
    site.apply()
    install(lab, JSON)
    install(lab, SEARCH)
    site.write(SENTINEL + HOURLY + BOTH, only=HOSTS)
    with writes(site):
        site.apply()
    send(site, "FT.CREATE index SCHEMA title TEXT")

    def write(text):
        for command in ("NOTE.SET note {}", "NOTE.LABEL {}", "FT.ADD index {} 1 FIELDS title hello"):
            eventually(lambda command=command: send(site, command.format(text)))
        return [send(site, question) for question in QUESTIONS]

    def require(answers, hosts):
        for host in hosts:
            with lab.inside("cli"), site.admin(f"{host}:6379") as server:
                until(
                    lambda: [server.execute_command(*q.split()) for q in QUESTIONS] == answers,
                    seconds=60,
                    what=host,
                )

    require(answers := write("first"), HOSTS)
    lab.power_cut(failed := site.primaries()[0]["host"])
    answers = write("second")
    lab.power_on(failed)
    site.wait_ok()
    site.write(SENTINEL + HOURLY + BOTH + "replicas: 3", only=four)
    site.apply()
    publish(lab, four, FIXED)
    assert update(site)
    require(answers, four)

    assert back_up(site)["verified_by"] == "load"
    stored_second(site, four)
    answers, second = write("third"), stored_second(site, four)
    assert answers[2][0] == 3
    write("mistake")
    restore(site, "--at", second)
    require(answers, four)

    stored_second(site, four)
    for host in four:
        lab.power_cut(host)
    site.write(SENTINEL + HOURLY + BOTH, only=spare)
    site.apply(*(word for host in four for word in ("--lost", host)), "--applications-ready")
    restore(site)
    require(answers, spare)
