"""Two verifications on one host do not count the same free memory."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.bash import call
from tests.live.servers import until
from tests.unit.backup.host import write

#: It reserves, and then runs until the file "end" exists.
HOLDS = "reserve_memory 400 && touch reserved && until [ -e end ]; do sleep 0.05; done"


def verify(folder, code, **variables):
    (folder / "backup").mkdir(parents=True, exist_ok=True)
    return call("backup", code, folder=folder, BASE=folder, MEMINFO=folder.parent / "meminfo", **variables)


@pytest.fixture
def first(tmp_path):
    """A verification of the deployment "shop" has reserved 500 of 900 MiB, and has loaded nothing yet."""
    write(tmp_path / "meminfo", f"MemAvailable: {900 << 10} kB\n")
    with ThreadPoolExecutor() as threads:
        running = threads.submit(verify, tmp_path / "shop", HOLDS)
        try:
            until((tmp_path / "shop/reserved").exists)
            yield running
        finally:
            write(tmp_path / "shop/end")


@pytest.mark.parametrize("deployment", ["shop", "blog"])
@pytest.mark.parametrize(("size", "status"), [(300, 0), (400, 1)])
def test_the_second_gets_only_the_rest(deployment, size, status, first, tmp_path):
    assert verify(tmp_path / deployment, f"reserve_memory {size}", RESERVE_WAIT_SECONDS=0)[0] == status


def test_the_second_stops_its_server_until_the_first_has_ended(first, tmp_path):
    code = """
command sleep 600 >/dev/null 2>&1 &
server=$!
is_stopped() { grep -q 'State:.T' /proc/$server/status; }
sleep() { until is_stopped; do command sleep 0.05; done; touch waited ../shop/end; command sleep 0.1; }
reserve_memory 400 $server
echo $?
if is_stopped; then echo stopped; fi
kill -9 $server
"""
    assert verify(tmp_path / "blog", code) == (0, "0\n")
    assert (tmp_path / "blog/waited").exists()


def test_the_reservation_of_a_killed_script_does_not_count(tmp_path):
    write(tmp_path / "meminfo", f"MemAvailable: {900 << 10} kB\n")
    verify(tmp_path / "shop", "reserve_memory 700; kill -9 $$")
    assert verify(tmp_path / "shop", "reserve_memory 700", RESERVE_WAIT_SECONDS=0)[0] == 0
    assert len(list(tmp_path.glob("shop/backup/loading-*"))) == 1


def test_too_little_memory_without_another_verification_is_no_reason_to_wait(tmp_path):
    write(tmp_path / "meminfo", f"MemAvailable: {900 << 10} kB\n")
    assert verify(tmp_path / "shop", "sleep() { echo waits; exit; }; reserve_memory 720") == (1, "")
