"""What Redkeep leaves on a host: logs and programs."""

import subprocess

import pytest
from tests.bash import call

from redkeep.hostscripts import invocation


@pytest.mark.parametrize("name", ["server.log", "supervisor.log"])
@pytest.mark.parametrize(("size", "is_moved"), [(10 << 20, False), ((10 << 20) + 1, True)])
def test_a_log_has_a_bound(tmp_path, name, size, is_moved):
    (tmp_path / name).write_bytes(bytes(size))
    (tmp_path / f"{name}.1").write_text("old")
    call("keep", f"bound_logs; echo new >>{name}", folder=tmp_path)
    assert ((tmp_path / name).stat().st_size == 4) == is_moved
    assert ((tmp_path / f"{name}.1").stat().st_size >= 10 << 20) == is_moved


@pytest.mark.parametrize(
    ("left", "stays"),
    [("blog/identity", True), ("released/6379/conf", True), ("shop.destroyed-1/identity", False)],
)
def test_programs_go_with_the_last_deployment(tmp_path, left, stays):
    programs, deployments = tmp_path / "programs", tmp_path / "deployments"
    (programs / "engines").mkdir(parents=True)
    (deployments / left).mkdir(parents=True)
    script = invocation(
        "removal/programs", PROGRAMS=str(programs), DEPLOYMENTS=str(deployments), SERVER_USER=""
    )
    output = subprocess.run(["sh", "-c", script], capture_output=True, text=True).stdout
    assert programs.exists() == (f"deployment {left.partition('/')[0]}" in output) == stays
    assert (deployments / left).exists()
