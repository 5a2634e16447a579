"""The deployment file that ``redkeep init`` writes from its answers."""

from __future__ import annotations

from pathlib import Path

import pytest

from redkeep.errors import RefusedError, UsageError
from redkeep.model.deploymentfile.load import load
from redkeep.usecases.init import Answers, parse_host, public_address, render, write

HOSTS = (
    "sz-1=root@203.0.113.11,private=10.0.0.11,zone=aliyun/sz-a",
    "ops@203.0.113.21",
    "gz-2=bastion-alias,public=203.0.113.22",
)


def hosts(*texts: str) -> tuple[dict[str, str], ...]:
    return tuple(parse_host(text, index) for index, text in enumerate(texts, start=1))


def test_local_deployment_uses_the_bundled_engine() -> None:
    text = render(Answers(mode="cluster", hosts=hosts("local")))
    assert "\nhosts: [local]\n" in text
    assert load(text).engine.source == "bundled"


def test_all_answers_reach_the_file() -> None:
    answers = Answers(
        mode="sentinel",
        name="shop",
        hosts=hosts(*HOSTS),
        flavor="valkey",
        source="package",
        clients="public",
        maxmemory="1.5gb",
    )
    spec = load(render(answers))
    assert [host.name for host in spec.hosts] == ["sz-1", "h2", "gz-2"]
    assert [host.public for host in spec.hosts] == ["203.0.113.11", "203.0.113.21", "203.0.113.22"]
    assert spec.hosts[0].private == "10.0.0.11"
    assert (spec.name, spec.mode, spec.engine.flavor, spec.maxmemory) == (
        "shop",
        "sentinel",
        "valkey",
        3 * 2**29,
    )


def test_a_named_host_on_this_machine_keeps_its_name() -> None:
    assert load(render(Answers(mode="standalone", hosts=hosts("box=local")))).hosts[0].name == "box"


@pytest.mark.parametrize("path", ["dist/redis 7.tar.gz", 'a"b', "#x", "yes", "größe: [", "1:2"])
def test_text_that_yaml_would_misread_is_quoted(path: str) -> None:
    answers = Answers(mode="cluster", hosts=hosts("local"), flavor="redis", source="tarball", path=path)
    assert load(render(answers)).engine.path == path


def test_file_fits_80_columns() -> None:
    name = "shanghai-1=root@203.0.113.11,private=10.0.0.11,public=203.0.113.11,zone=aliyun/cn-shanghai-a"
    text = render(Answers(mode="sentinel", hosts=hosts(name, "h2", "h3"), flavor="valkey", source="package"))
    assert max(map(len, text.splitlines())) <= 80
    assert load(text).hosts[0].zone == "aliyun/cn-shanghai-a"


def test_the_examples_for_a_window_and_containers_work_without_their_marks():
    text = render(Answers(mode="sentinel", hosts=hosts(*HOSTS), recipient="json://example.com"))
    assert max(map(len, text.splitlines())) <= 80
    file, _, examples = text.partition("# updates:")
    spec = load(file + "updates:" + examples.replace("\n# ", "\n"))
    assert spec.updates.window
    assert spec.endpoint.containers


def test_public_address_is_empty_if_ssh_uses_a_private_address_or_a_name() -> None:
    addresses = [
        public_address(parse_host(h, 1))
        for h in ("root@8.8.8.8:22", "root@10.0.0.2", "web3", "a,public=1.2.3.4")
    ]
    assert addresses == ["8.8.8.8", "", "", "1.2.3.4"]


def test_comments_start_in_one_column() -> None:
    text = render(Answers(mode="cluster", hosts=hosts("local"), maxmemory="2GiB"))
    columns = {line.rindex("# ") for line in text.splitlines() if "# " in line.lstrip("# ")}
    assert columns == {28}


def test_invalid_answer_names_its_option() -> None:
    with pytest.raises(UsageError) as caught:
        render(Answers(mode="clutser", hosts=hosts("local")))
    assert caught.value.where == "redkeep init: mode"


@pytest.mark.parametrize("text", ["a=b,c", "a=b,colour=red", "a=b,zone="])
def test_invalid_host_options_are_refused(text: str) -> None:
    with pytest.raises(UsageError, match="not a valid host option"):
        parse_host(text, 1)


def test_file_is_overwritten_only_with_force(tmp_path: Path) -> None:
    file = tmp_path / "redkeep.yaml"
    text = render(Answers(mode="cluster", hosts=hosts("local")))
    write(text, file)
    with pytest.raises(RefusedError, match="already exists"):
        write(text, file)
    write(text.replace("mode: cluster   ", "mode: standalone"), file, force=True)
    assert load(file.read_text()).mode == "standalone"


def test_unwritable_path_is_a_usage_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="cannot write"):
        write(render(Answers(mode="cluster", hosts=hosts("local"))), tmp_path / "none" / "redkeep.yaml")


@pytest.mark.parametrize(
    ("ssh", "public"),
    [
        ("root@203.0.113.1", "203.0.113.1"),
        ("root@203.0.113.1:2222", "203.0.113.1"),
        ("root@[2001:db8::1]:2222", "2001:db8::1"),
        ("2001:db8::1", "2001:db8::1"),
    ],
)
def test_the_public_address_is_the_one_that_ssh_reaches(ssh: str, public: str) -> None:
    answers = Answers("standalone", ({"name": "a", "ssh": ssh},), clients="public")
    assert load(render(answers)).hosts[0].public == public


def test_errors_of_init_do_not_refer_to_the_unwritten_file() -> None:
    with pytest.raises(UsageError) as refused:
        render(Answers("cluster", (parse_host("local", 1), parse_host("local", 2))))
    assert "also hosts[1]" in refused.value.next
    assert "redkeep.yaml" not in str(refused.value)


@pytest.mark.parametrize(("mode", "count"), [("standalone", 1), ("sentinel", 3), ("cluster", 3)])
def test_every_new_file_has_the_append_only_file(mode: str, count: int) -> None:
    hosts = tuple({"name": f"h{n}", "ssh": f"root@10.0.0.{n}"} for n in range(1, count + 1))
    assert load(render(Answers(mode, hosts)), "f").persistence == "rdb+aof"


def test_two_hosts_are_told_both_ways_and_both_work():
    with pytest.raises(UsageError) as refused:
        render(Answers("sentinel", hosts("a", "b")))
    assert "witness=true" in refused.value.next
    assert "--mode standalone" in refused.value.next
    assert load(render(Answers("standalone", hosts("a", "b")))).replicas == 1
    assert load(render(Answers("sentinel", hosts("a", "b", "w=c,witness=true")))).witnesses == ("w",)
