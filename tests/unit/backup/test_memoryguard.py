"""A temporary server ends before its machine runs out of memory."""

import asyncio

import pytest
from tests.bash import call

from redkeep.errors import EngineError, UnreadableData
from redkeep.keys import memoryguard


@pytest.mark.parametrize(
    ("available", "swap", "error"), [(64, 0, UnreadableData), (63, 0, EngineError), (1, 63, UnreadableData)]
)
async def test_its_end_is_no_fault_of_the_data(tmp_path, monkeypatch, available, swap, error):
    monkeypatch.setattr(memoryguard, "MEMINFO", tmp_path / "meminfo")
    memoryguard.MEMINFO.write_text(f"MemAvailable: {available << 10} kB\nSwapFree: {swap << 10} kB\n")
    monkeypatch.setattr(memoryguard, "SWAPPINESS", tmp_path / "swappiness")
    memoryguard.SWAPPINESS.write_text("60\n")
    process = await asyncio.create_subprocess_exec("sleep", "100" if error is EngineError else "0.2")

    async def load():
        with memoryguard.guarded(process):
            await process.wait()
            raise UnreadableData("the temporary server has ended")

    with pytest.raises(error):
        await load()
    assert (process.returncode == -9) == (error is EngineError)


@pytest.mark.parametrize(
    ("swappiness", "free"), [("60\n", 530), ("1\n", 530), ("0\n", 30), ("", 30), (None, 30)]
)
def test_swap_counts_only_where_the_kernel_uses_it_in_time(tmp_path, monkeypatch, swappiness, free):
    files = {"MEMINFO": tmp_path / "meminfo", "SWAPPINESS": tmp_path / "swappiness"}
    files["MEMINFO"].write_text(f"MemAvailable: {30 << 10} kB\nSwapFree: {500 << 10} kB\n")
    if swappiness is not None:
        files["SWAPPINESS"].write_text(swappiness)
    for name, file in files.items():
        monkeypatch.setattr(memoryguard, name, file)
    assert memoryguard.available_memory(with_swap=True) == free << 20
    assert call("backup", 'read_free && echo "$VALUE"', folder=tmp_path, **files) == (0, f"{free}\n")
