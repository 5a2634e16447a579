"""``redkeep size``: which layouts (type and number of hosts) meet a demand, and which limit they reach first."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redkeep.errors import UsageError
from redkeep.planning.hostfiles.redisconf import backlog_bytes
from redkeep.planning.memory.budget import auto_limit
from redkeep.sizing.catalogue import HostType, catalogue
from redkeep.sizing.layouts import Demand, layouts
from redkeep.sizing.measuring import MemoryModel

GIB = 1 << 30
NO_MEMORY = MemoryModel(0, 0, 0)


def demand(gib: float, *, reads: float = 8000, writes: float = 2000, size: float = 200) -> Demand:
    keys = 1_000_000
    return Demand(keys, MemoryModel(0, gib * GIB / keys, 0), NO_MEMORY, reads, writes, size)


def host_type(name: str, memory: float, price: float | None = None) -> HostType:
    return HostType("a", name, 2, int(memory * GIB), 300_000, 1.5, "CNY", price)


def test_layouts_with_known_prices_are_sorted_cheapest_first() -> None:
    types = [
        host_type("large", 16, 90),
        host_type("fast", 8, 70),
        host_type("plain", 8, 50),
        host_type("unknown", 8),
    ]
    options = layouts(demand(3), types, "standalone")
    assert [o.type.name for o in options] == ["plain", "fast", "large"]
    assert options[0].price == 50


def test_measured_throughput_of_a_host_type_is_used(tmp_path: Path) -> None:
    file = tmp_path / "types.csv"
    file.write_text("provider,type,operations_per_second\ntencent,S5.MEDIUM8,50000\n")
    measured = next(t for t in catalogue([file]) if t.name == "S5.MEDIUM8")
    (layout,) = layouts(demand(1), [measured], "standalone")
    assert dict(layout.limits)["CPU core"] == 5


def test_maxmemory_leaves_room_for_the_system_and_a_fork() -> None:
    (layout,) = layouts(demand(1, writes=0), [host_type("s", 8)], "standalone")
    assert layout.maxmemory == int((8 * 1024 * 0.95 - 300) / 2.1) // 16 * 16 << 20
    assert dict(layout.limits)["memory"] == pytest.approx(layout.maxmemory / GIB * 0.9, rel=0.001)


def test_maxmemory_has_room_for_many_writes() -> None:
    """While a snapshot is written, nearly every page is copied: the data needs its memory twice."""
    (calm,), (busy,) = (
        layouts(demand(1, writes=w), [host_type("s", 8)], "standalone") for w in (100, 60_000)
    )
    assert busy.memory["copy-on-write in a save"] == pytest.approx(busy.memory["data"], rel=0.01)
    assert busy.maxmemory == calm.maxmemory


def test_a_cluster_gets_as_many_hosts_as_the_data_needs() -> None:
    (layout,) = layouts(demand(20), [host_type("s", 8)], "cluster")
    assert layout.fits
    assert layout.hosts * 8 > 2 * 20 / 0.75  # each key twice, and a quarter of each host stays free
    assert layout.data == pytest.approx(20 * GIB / layout.hosts, rel=0.001)


def test_a_cluster_does_not_help_with_one_giant_key() -> None:
    giant = Demand(1, MemoryModel(0, 20 * GIB, 0), NO_MEMORY, 8000, 2000, 200)
    (layout,) = layouts(giant, [host_type("s", 8)], "cluster")[:1]
    assert not layout.fits
    assert layout.data == 20 * GIB


def test_the_cpu_core_is_named_where_it_is_the_first_limit() -> None:
    (layout,) = layouts(demand(1, reads=58_000, writes=2000), [host_type("s", 32)], "standalone")
    first, headroom = layout.limits[0]
    assert first == "CPU core"
    assert headroom == pytest.approx(80 / 60)


def test_large_values_reach_the_bandwidth_first() -> None:
    (layout,) = layouts(demand(1, reads=10_000, writes=0, size=10_000), [host_type("s", 32)], "standalone")
    assert layout.limits[0][0] == "bandwidth"
    assert layout.limits[0][1] == pytest.approx(1.5e9 / (8 * 10_000 * 10_000), rel=0.1)


def test_nearest_layout_is_offered_if_none_fits_in_the_requested_mode() -> None:
    options = layouts(demand(20), [host_type("s", 4), host_type("m", 8)], "sentinel")
    assert (options[0].mode, options[0].type.name, options[0].fits) == ("sentinel", "m", False)
    assert {(o.mode, o.fits) for o in options[1:]} == {("cluster", True)}


def test_catalogue_file_adds_prices_and_host_types(tmp_path: Path) -> None:
    file = tmp_path / "mine.csv"
    file.write_text(
        "provider,type,vcpu,memory_gib,currency,price_month\ntencent,S5.MEDIUM4,,,CNY,120\nown,box,4,32,,\n"
    )
    types = {(t.provider, t.name): t for t in catalogue([file])}
    priced = types["tencent", "S5.MEDIUM4"]
    assert (priced.vcpu, priced.memory, priced.price) == (2, 4 * GIB, 120)
    assert types["own", "box"].price is None
    assert types["tencent", "S5.MEDIUM8"].price is None


def test_new_host_type_without_memory_gib_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "mine.csv"
    file.write_text("provider,type,vcpu\nown,box,4\n")
    with pytest.raises(UsageError, match="memory_gib") as error:
        catalogue([file])
    assert error.value.where == f"{file}:2"


def test_writes_during_a_full_sync_get_a_buffer() -> None:
    """50 GiB take 537 s to copy; 10,000 writes of 1,050 bytes a second are 5.25 GiB in that time."""
    (layout,) = layouts(demand(50, writes=10_000, size=1000), [host_type("s", 256)], "sentinel")
    assert layout.memory["replication buffers"] == pytest.approx(5.31 * GIB, rel=0.01)
    assert layout.settings == {"client-output-buffer-limit": "replica 10752mb 0 0"}


def test_keys_with_one_hash_tag_stay_in_one_shard() -> None:
    tagged = Demand(3072, MemoryModel(0, 1 << 20, 0, largest_slot=3 * GIB), NO_MEMORY, 0, 0, 200)
    assert tagged.bytes_per_node(3, cluster=True) == 3 * GIB


def test_nearest_layout_is_small_if_the_cpu_core_is_the_limit() -> None:
    types = [host_type("huge", 256), host_type("s", 4)]
    assert layouts(demand(0.1, reads=100_000), types, "sentinel")[0].type.name == "s"


@pytest.mark.parametrize("encoding", ["utf-16", "gbk", "utf-8-sig"])
def test_catalogue_saved_by_a_spreadsheet_is_read(encoding: str, tmp_path: Path) -> None:
    file = tmp_path / "types.csv"
    file.write_text("Provider;Type;vCPU;memory_gib;price_month\r\n华为;x;2;8;1,500\r\n;;;;\r\n", encoding)
    assert catalogue([file])[-1] == HostType("华为", "x", 2, 8 * GIB, price=1500)


@pytest.mark.parametrize("row", ["o,x,2,8,1,500", "o,x,2,inf,1", "o,\x1b[2J,2,8,1", "o,x,2,8,-1"])
def test_invalid_catalogue_rows_are_refused(row: str, tmp_path: Path) -> None:
    file = tmp_path / "types.csv"
    file.write_text(f"provider,type,vcpu,memory_gib,price_month\n{row}\n")
    with pytest.raises(UsageError):
        catalogue([file])


def test_the_load_of_one_key_is_not_spread_over_shards() -> None:
    hot_key = Demand(1, MemoryModel(0, 100 << 20, 0), NO_MEMORY, 150_000, 60_000, 16)
    assert not any(layout.fits for layout in layouts(hot_key, catalogue([])))


@given(
    gib=st.floats(0.05, 200),
    writes=st.integers(0, 50_000),
    mode=st.sampled_from([None, "standalone", "sentinel", "cluster"]),
)
def test_the_recommended_server_holds_the_data_under_the_file_of_init(gib, writes, mode) -> None:
    for layout in layouts(demand(gib, writes=writes), catalogue([]), mode):
        limit = auto_limit(round(layout.type.memory * 0.95), 2 if layout.mode == "cluster" else 1)
        used = layout.data + (0 if layout.mode == "standalone" else backlog_bytes(limit))
        assert not layout.fits or used <= 0.9 * limit
