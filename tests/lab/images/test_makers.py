"""The stand-ins for the repositories of Valkey and Redis, used with plain apt and dnf as the makers describe."""

import pytest

pytestmark = pytest.mark.timeout(900)

APT = "DEBIAN_FRONTEND=noninteractive apt-get -qy -o APT::Update::Error-Mode=any -o Acquire::Retries=0"
TLS_PING = """
set -e
cd /tmp
openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout key -out crt -subj /CN=test
valkey-server --port 0 --tls-port 7000 --tls-cert-file crt --tls-key-file key --tls-auth-clients no --daemonize yes
ask() { valkey-cli --tls --insecure -p 7000 "$@"; }
for _ in $(seq 100); do if ask ping; then break; fi; sleep 0.1; done
ask info server
ask shutdown nosave
"""


@pytest.mark.parametrize(("distribution", "platform"), [("bookworm", "debian12"), ("trixie", "debian13")])
def test_apt_installs_from_it(fresh_lab, distribution, platform):
    lab = fresh_lab({"a11": distribution})
    makers = lab.makers

    def run(command, check=True):
        return lab.exec("a11", command, check=check)

    makers.publish("9.1.5")
    lab.reinstall("a11")
    source = f"deb [signed-by=/etc/apt/valkey.asc] {makers.url}/valkey-9.1/deb/{platform}/ amd64/"
    get_key = f"curl -fsS -m 2 -o /etc/apt/valkey.asc {makers.url}/GPG-KEY-valkey.asc"
    run(f"{APT} update && {APT} install curl && {get_key}")
    run(f"echo '{source}' >/etc/apt/sources.list.d/valkey.list")
    run(f"{APT} update && {APT} install valkey-server valkey-sentinel valkey-compat-redis")
    assert run("dpkg-query -W -f '${Version}' valkey-server").stdout == f"9.1.5-1.{distribution}"
    assert "valkey_version:9.1.5" in run(TLS_PING).stdout
    run("systemctl is-enabled valkey-server && systemctl is-active valkey-sentinel && redis-cli ping")

    makers.publish("9.1.6", broken=True, foreign=True)
    lab.power_cut("a11")
    lab.power_on("a11")
    offers = run(f"{APT} update && apt-cache madison valkey-server sudo").stdout
    assert all(version in offers for version in ("9.1.5-1", "9.1.6-1", "99.0-1"))
    run(f"{APT} install valkey-server")
    assert "v=9.1.6" in run("valkey-server --version && ! valkey-server --port 7001").stdout
    makers.publish("9.1.6", broken=True, old_layout=True)
    listed = run(f"curl -fsS {makers.mirror}/valkey-9.1/deb/{platform}/amd64/Packages").stdout
    assert "Filename: ./valkey-server_9.1.6" in listed
    assert "9.1.5" not in listed

    before = makers.fingerprint
    makers.change_key()
    assert makers.fingerprint != before
    assert run(f"{APT} update", check=False).returncode
    for fault in (makers.block, lambda: makers.throttle(100)):
        fault()
        assert run(get_key, check=False).returncode == 28  # curl's timeout
        makers.unblock()
    run(f"{get_key} && {APT} update")


def test_dnf_installs_from_it(fresh_lab):
    lab = fresh_lab({"a11": "rocky8"})
    makers = lab.makers
    makers.publish("9.0.9")
    key = f"{makers.url}/GPG-KEY-valkey.asc"
    (lab.root_of("a11") / "etc/yum.repos.d/valkey.repo").write_text(
        f"[valkey]\nname=Valkey\nbaseurl={makers.url}/valkey-9.0/rpm/rocky8/$basearch/\n"
        "gpgcheck=1\nrepo_gpgcheck=1\ngpgkey=file:///etc/valkey.asc\n"
    )
    lab.exec("a11", f"curl -fsS -o /etc/valkey.asc {key} && dnf -y install valkey redis")
    query = "rpm -q --qf '%{RELEASE} %{VENDOR}\\n' valkey logrotate redis"
    valkey, *others = lab.exec("a11", query).stdout.splitlines()
    assert valkey == "1.1.el8 (none)"
    assert all(line.endswith(" Rocky") for line in others)
    assert "valkey_version:9.0.9" in lab.exec("a11", TLS_PING).stdout

    makers.publish("9.0.10")
    makers.change_key()
    assert lab.exec("a11", "dnf -y --refresh upgrade valkey", check=False).returncode
    lab.exec("a11", f"curl -fsS -o /etc/valkey.asc {key} && dnf -y --refresh upgrade valkey")
    assert "valkey_version:9.0.10" in lab.exec("a11", TLS_PING).stdout


def test_redis_has_all_series_in_one_repository(fresh_lab):
    lab = fresh_lab({"a11": "ubuntu24", "a12": "rocky8"})
    url = lab.makers.redis_url
    for version in ("8.8.4", "8.6.10"):
        lab.makers.publish(version, flavor="redis")
    lab.makers.change_key()

    lab.exec("a11", f"{APT} update && {APT} install curl && curl -fsS -o /etc/apt/redis.asc {url}/gpg")
    source = f"deb [signed-by=/etc/apt/redis.asc] {url}/deb noble main"
    lab.exec("a11", f"echo '{source}' >/etc/apt/sources.list.d/redis.list && {APT} update")
    assert "6:8.6.10-1rl1~noble1" in lab.exec("a11", "apt-cache madison redis").stdout
    lab.exec("a11", f"{APT} install redis redis-sentinel")
    lab.exec("a11", "systemctl is-active redis-server && systemctl is-active redis-sentinel")
    assert "redis_version:8.8.4" in lab.exec("a11", TLS_PING.replace("valkey", "redis")).stdout

    (lab.root_of("a12") / "etc/yum.repos.d/redis.repo").write_text(
        f"[Redis]\nname=Redis\nbaseurl={url}/rpm/rockylinux8\ngpgcheck=1\ngpgkey={url}/gpg\nmodule_hotfixes=1\n"
    )
    lab.exec("a12", "dnf -y install redis-8.6.10 && systemctl is-enabled redis")
    makers = lab.exec("a12", "rpm -q --qf '%{VENDOR} %{PACKAGER}' redis").stdout
    assert makers == "(none) Redis Labs <redis@redis.io>"
    assert "redis_version:8.6.10" in lab.exec("a12", TLS_PING.replace("valkey", "redis")).stdout
