"""The key ``modules``: what ``plan`` refuses, how modules are added, and what ``status`` says after changes by hand."""

import pytest
from redis import Redis
from redis.exceptions import NoPermissionError, RedisError

from tests.lab.images.repackaged import FIXED, FLAWED, offer_flawed, publish
from tests.lab.site import NAME, Site, eventually, unit
from tests.lab.updates.test_update import update, writes
from tests.live.servers import until
from tests.modules import BLOOM, JSON, SEARCH, built, install
from tests.releases.released import FORMAT_0, LAST_RELEASE, Released

pytestmark = [pytest.mark.lab, pytest.mark.live, pytest.mark.timeout(900)]

HOSTS = ["a11", "a12", "a13"]
NODE = f"/var/lib/redkeep/{NAME}/6379"
COMMON = "clients: public\ntls: false\naccept_risk: true\n"
PACKAGE = COMMON + "engine: {source: package}\n"
SENTINEL = PACKAGE + "mode: sentinel\npersistence: rdb+aof\n"
PAIR = PACKAGE + "mode: standalone\nreplicas: 1\n"


def send(site, command, node=None):
    """As an application, or as the administrator to one server."""
    with site.lab.inside("cli"), site.admin(node) if node else site.client() as client:
        return client.execute_command(*command.split())


def problems(site):
    return [(c["kind"], c["text"]) for c in site.status()["health"]["problems"]]


@pytest.mark.safety
def test_no_write_of_a_module_is_accepted_before_every_server_has_it(fresh_lab, tmp_path):
    site = Site.at(fresh_lab(HOSTS), tmp_path)
    site.write(SENTINEL)
    site.apply()
    install(site.lab, JSON)
    install(site.lab, SEARCH)
    site.write(SENTINEL + "modules: [json, search]")
    accepted, refusals = [], set()
    options = {"cwd": tmp_path, "env": site.run.variables()}
    with writes(site), site.lab.popen(site.run.argv("apply", "--yes"), **options) as apply:
        client = site.client()

        def write():
            has_ended = apply.poll() is not None
            try:
                client.execute_command("NOTE.SET", key := f"note:{len(accepted)}", key)
                accepted.append(key)
            except RedisError as error:
                refusals.add(type(error))
            return has_ended

        until(write, seconds=280, what="the end of apply")
    assert apply.returncode == 0
    assert NoPermissionError in refusals
    assert accepted
    for host in HOSTS:
        assert send(site, f"EXISTS {' '.join(accepted)}", f"{host}:6379") == len(accepted)
        assert "sending an error" not in site.lab.exec(host, f"cat {NODE}/data/server.log").stdout
    assert len(send(site, "MODULE LIST")) == 2
    for command in (f"MODULE LOAD {JSON}", "NOTE.TUNE"):
        with pytest.raises(RedisError, match=r"not allowed|no permissions"):
            send(site, command)
    assert site.run("plan", "--json").ok().json["steps"] == []
    assert site.status()["state"] == "ok"


def pair(fresh_lab, folder, text="modules: [json]"):
    site = Site.at(fresh_lab(HOSTS[:2]), folder)
    install(site.lab, JSON)
    site.write(PAIR + text)
    site.apply()
    return site


def restart_with(site, host, edit):
    site.lab.exec(
        host, f"systemctl stop {unit(6379)} && cd {NODE} && {edit} && systemctl start --no-block {unit(6379)}"
    )


def first_problem(site, kind):
    return until(
        lambda: next((text for k, text in problems(site)[:1] if k == kind), None), seconds=60, what=kind
    )


def test_plan_refuses_wrong_files_and_chooses_a_server_that_loads_right_ones(fresh_lab, tmp_path):
    site = Site.at(lab := fresh_lab(HOSTS[:2]), tmp_path)
    path = "/usr/lib/valkey/modules/libjson.so"
    site.write(COMMON + "mode: standalone\nreplicas: 1\nmodules: [json]")
    site.run("plan").error(4, "json is missing on a11, a12", "Redis's own repository", "percona-valkey-json")
    install(lab, path, built(engine="Valkey"), ["a11"])
    install(lab, path, built(engine="Valkey", version=2), ["a12"])
    site.run("plan").error(4, "note 1 (a11); note 2 (a12)")
    install(lab, path, b"not a library", ["a12"])
    site.run("apply", "--yes").error(4, "cannot load the modules on a12", path)
    install(lab, path, built(engine="Valkey"), ["a12"])
    for fault in (f"chmod g+w {path}", "chown ops /usr/lib/valkey", f"chmod 644 {path}"):
        lab.exec("a12", fault)
        lab.exec("a12", site.run("plan", "--json").error(4, "as root on a12")[2].partition(": ")[2])
    assert "Valkey" in site.run("plan").ok().text
    assert not lab.exec("a12", "ls -d /opt/redkeep* /var/lib/redkeep /var/tmp/redkeep*", check=False).stdout


def test_changes_by_hand_are_named_and_repaired(fresh_lab, tmp_path):
    site = pair(fresh_lab, tmp_path)
    lab, replica = site.lab, "a12:6379"
    send(site, "CONFIG REWRITE", replica)
    restart_with(site, "a12", "true")
    site.wait_ok(60)

    without = ": >conf/modules.conf && sed -i 's/ -note.tune//' conf/users.acl"
    restart_with(site, "a12", without)
    assert "damage" not in first_problem(site, "module-missing") + site.run("check").text
    site.apply()

    install(lab, BLOOM, built("more"), ["a12"])
    restart_with(site, "a12", f"echo loadmodule {BLOOM} >>conf/modules.conf")
    assert "more" in first_problem(site, "modules-differ")
    send(site, "NOTE.SET a 1")
    site.apply()
    assert (send(site, "NOTE.GET a", replica), problems(site)) == ("1", [])

    lab.exec("a12", f"rm {JSON}")
    assert "json is missing on a12" in first_problem(site, "module-file")
    assert site.run("restart", "--yes").status == 4
    site.run("rotate", "admin", "--yes").error(4, "json is missing")
    assert "interrupted" not in site.run("status").text
    restart_with(site, "a12", "true")
    assert "json is missing on a12" in first_problem(site, "module-missing")
    until(lambda: "failed to load" in lab.exec("a12", f"tail {NODE}/data/server.log").stdout, seconds=60)
    assert site.run("status").text.count("docs/modules.md") == 1

    install(lab, JSON, built(version=2))
    assert "redkeep update" in first_problem(site, "module-versions")
    assert "rejson.so" in str(site.status()["updates"]["restarts"])
    update(site)
    assert (send(site, "NOTE.GET a"), problems(site)) == ("1", [])
    assert "signs-of-intrusion" not in site.run("check", "--json").stdout
    install(lab, JSON)
    site.run("plan").error(4, "the running version 2")
    install(lab, JSON, built("more"))
    site.run("restart", "--yes", "--json").error(4, "replaced by another module")
    assert "more" not in lab.exec("a11", f"cat {NODE}/../identity").stdout


def test_status_names_a_module_whose_addition_lacks_only_the_last_step(fresh_lab, tmp_path):
    site = pair(fresh_lab, tmp_path)
    for host in HOSTS[:2]:
        site.lab.exec(host, f"""sed -i 's/"usable": true/"usable": false/' {NODE}/../identity""")
    assert "cannot use the module json" in problems(site)[0][1]
    site.apply()
    assert problems(site) == []


def test_a_replica_that_dropped_writes_gets_them_with_the_module(fresh_lab, tmp_path):
    site = pair(fresh_lab, tmp_path, "")
    install(site.lab, SEARCH)
    restart_with(site, "a11", f"echo loadmodule {SEARCH} >>data/node.conf")
    until(lambda: eventually(lambda: send(site, "WAIT 1 100")), seconds=60)
    send(site, "FT.SUGADD words hello 1")
    assert "missing in a12:6379" in first_problem(site, "modules-differ")
    site.run("switchover", "--yes").error(4, "lacks the module ft")
    site.write(PAIR + "modules: [json]")
    site.run("plan").error(4, f"add {SEARCH} to `modules`")
    site.write(PAIR + "modules: [search]")
    site.apply("--applications-ready")  # they lose FT.DEBUG
    assert (send(site, "FT.SUGGET words he", "a12:6379"), problems(site)) == (["hello"], [])


def test_a_module_with_which_the_first_server_does_not_start_is_taken_back(fresh_lab, tmp_path):
    site = pair(fresh_lab, tmp_path, "")
    site.write(PAIR + f"modules: [{{path: {JSON}, args: [refuse]}}]")
    site.run("plan").error(4, "initialization failed")
    site.write(PAIR + f"modules: [{{path: {JSON}, args: [trial-only]}}]")
    with writes(site):
        site.run("apply", "--yes", "--json").error(1, "taken back", "modules")
    site.write(PAIR)
    site.apply()
    assert problems(site) == []
    assert '"version": 1' in site.lab.exec("a11", f"cat {NODE}/../identity").stdout


def test_nothing_starts_the_servers_without_their_modules(fresh_lab, tmp_path):
    site = pair(fresh_lab, tmp_path)
    send(site, "NOTE.SET a 1")
    site.run("rotate", "admin", "--yes").ok()
    site.write(PAIR.replace("source: package", "flavor: valkey, source: bundled") + "modules: [json]")
    site.run("plan").error(4, "cannot change its flavor")
    site.write(PAIR)
    site.run("apply", "--yes").error(4, "json cannot be removed")
    for release in (FORMAT_0, LAST_RELEASE):
        result = Released.like(site.run, release)("apply", "--yes")
        assert result.status or "loadmodule" in site.lab.exec("a11", f"cat {NODE}/data/node.conf").stdout, (
            result.transcript
        )
    site.write(PAIR + "modules: [json]")
    site.apply()
    site.run("release", "--yes").ok()
    restart_with(site, "a11", "true")
    assert eventually(lambda: send(site, "NOTE.GET a")) == "1"
    site.apply()
    assert (send(site, "NOTE.GET a"), problems(site)) == ("1", [])


@pytest.mark.parametrize("engine", ["source: package", "flavor: valkey, source: bundled"])
def test_accounts_keep_their_limits(fresh_lab, tmp_path, engine):
    site = Site.at(fresh_lab(["a11"]), tmp_path)
    install(site.lab, JSON)
    text = (
        COMMON
        + f"mode: standalone\nengine: {{{engine}}}\naccounts: {{report: {{read_only: true}}, cart: {{keys: ['cart:*']}}}}\n"
    )
    site.write(text)
    site.apply()
    site.write(text + "modules: [json]")
    site.apply()
    commands = ["NOTE.SET cart:1 x", "NOTE.GET cart:1", "NOTE.GET other", "NOTE.LABEL x", "NOTE.LABELED"]
    for account, allowed in (("cart", commands[:2]), ("report", [*commands[1:3], commands[4]])):
        password = site.run("url", "--account", account, "--reveal", "--json").json["password"]
        with (
            site.lab.inside("cli"),
            Redis(site.lab["a11"].public, username=account, password=password) as client,
        ):
            pipeline = client.pipeline(transaction=False)
            for command in commands:
                pipeline.execute_command(*command.split())
            answers = zip(commands, pipeline.execute(raise_on_error=False), strict=True)
        assert [command for command, answer in answers if not isinstance(answer, RedisError)] == allowed
    assert problems(site) == []
    install(site.lab, SEARCH)
    site.write(text + f"modules: [json, {{path: {SEARCH}}}]")
    site.run("plan").error(4, "cart could read")


def test_update_replaces_the_modules_of_a_package_or_puts_them_back(fresh_lab, tmp_path):
    site = Site.at(lab := fresh_lab(hosts := HOSTS[:2]), tmp_path)
    for revision, content in ((FLAWED, built()), (FIXED, b"not a library"), (94, built(version=2))):
        install(lab, f"/opt/packaged/{revision}{JSON}", content)
    for host in hosts:
        lab.exec(host, "chown -R ops /opt/packaged/94/usr/lib/redis")
    offer_flawed(lab, hosts, (FIXED, 94))
    for text in ("", "modules: [json]"):
        site.write(PAIR + text)
        site.apply()
    send(site, "NOTE.SET a 1")
    publish(lab, hosts, FIXED)
    site.run("update", "--yes", "--json").error(4, "cannot load the modules")
    assert (lab.root_of("a12") / JSON[1:]).read_bytes() == built()
    publish(lab, hosts, 94)
    update(site)
    assert (send(site, "NOTE.GET a"), problems(site)) == ("1", [])
    assert (lab.root_of("a11") / JSON[1:]).read_bytes() == built(version=2)


@pytest.mark.hosts
def test_one_pasted_command_mends_the_rights_of_all_files(fresh_lab, tmp_path):
    site = Site.at(lab := fresh_lab(["a11"]), tmp_path)
    for path in (JSON, SEARCH, "/home/ops/x.so"):
        install(lab, path)
    lab.exec("a11", f"chown -R ops /usr/lib/redis && chmod 640 {JSON} {SEARCH}")
    site.write(PACKAGE + "mode: standalone\nmodules: [/home/ops/x.so]")
    site.run("plan").error(4, "cannot use a module in /home")
    site.write(PACKAGE + "mode: standalone\nmodules: [json, search]")
    lab.exec("a11", site.run("plan", "--json").error(4, "can write")[2].partition(": ")[2])
    site.run("plan").ok()
