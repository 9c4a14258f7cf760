import asyncio
import tracemalloc
from contextlib import suppress
from pathlib import Path
from random import Random

from hub.telemetry import storage
from hub.telemetry.history import MetricsHistory
from tests.support.figures import told

NOW = 500_000 * 3600.0 + 1800.0
HOUR, DAY = 3600.0, 24 * 3600.0


async def kept(history: MetricsHistory, state: Path, now: float = NOW) -> MetricsHistory:
    """What a hub knows after a restart."""
    said: list[str] = []
    await storage.save(history, state, now, said.append)
    found = MetricsHistory()
    storage.load(found, state, now, said.append)
    assert said == []
    return found


def measured() -> MetricsHistory:
    """Two devices and three hours."""
    history = MetricsHistory()
    for hours in (2, 1, 0):
        for node in ("n1", "n2"):
            history.record(
                node, told({"temp_c": 40.0 + hours}, NOW - hours * HOUR), NOW - hours * HOUR
            )
    return history


async def test_a_hub_that_starts_anew_has_its_history(tmp_path: Path) -> None:
    """And goes on with it."""
    history = measured()
    found = await kept(history, tmp_path)
    for node in ("n1", "n2"):
        assert found.series(node, "temp_c") == history.series(node, "temp_c")
        assert found.latest(node) == {"temp_c": 40.0}
    found.record("n1", told({"temp_c": 50.0}, NOW + 60), NOW + 60)
    assert [each.high for each in found.series("n1", "temp_c")] == [42.0, 41.0, 50.0]


async def test_only_hours_that_changed_are_written_again(tmp_path: Path) -> None:
    """A hub on a memory card spares it."""
    history = measured()
    await kept(history, tmp_path)
    before = {path.name: path.stat().st_ino for path in (tmp_path / "telemetry").iterdir()}
    history.record("n1", told({"temp_c": 50.0}, NOW), NOW)
    await kept(history, tmp_path)
    after = {path.name: path.stat().st_ino for path in (tmp_path / "telemetry").iterdir()}
    assert len(before) == 3
    assert len(before.items() & after.items()) == 2


async def test_files_of_yesterday_go(tmp_path: Path) -> None:
    """There are never more than 25."""
    history = measured()
    await kept(history, tmp_path)
    history.record("n1", told({"temp_c": 1.0}, NOW + 2 * DAY), NOW + 2 * DAY)
    found = await kept(history, tmp_path, NOW + 2 * DAY)
    assert len(list((tmp_path / "telemetry").iterdir())) == 1
    assert found.nodes == ("n1",)


async def test_a_damaged_file_costs_an_hour(tmp_path: Path) -> None:
    """The hub says so and starts."""
    await kept(measured(), tmp_path)
    newest = max((tmp_path / "telemetry").iterdir())
    newest.write_bytes(b"\x00" * 100)
    said: list[str] = []
    found = MetricsHistory()
    storage.load(found, tmp_path, NOW, said.append)
    assert len(found.series("n1", "temp_c")) == 2
    assert str(newest) in said[0]


async def test_a_disk_that_takes_nothing_stops_nobody(tmp_path: Path) -> None:
    """It is tried again half an hour later."""
    history, said = measured(), []
    (tmp_path / "telemetry").write_text("in the way")
    await storage.save(history, tmp_path, NOW, said.append)
    assert said
    (tmp_path / "telemetry").unlink()
    found = await kept(history, tmp_path)
    assert len(found.series("n1", "temp_c")) == 3


async def test_it_is_written_when_the_hub_ends(tmp_path: Path) -> None:
    """Otherwise each upgrade would cost half an hour."""
    loop = asyncio.create_task(
        storage.save_periodically(measured(), tmp_path, lambda: NOW, lambda _: None)
    )
    await asyncio.sleep(0)
    loop.cancel()
    with suppress(asyncio.CancelledError):
        await loop
    assert len(list((tmp_path / "telemetry").iterdir())) == 3


async def test_hours_that_are_over_leave_the_memory(tmp_path: Path) -> None:
    """A day of 10,000 devices would be half a gigabyte; late figures still fit in."""
    history, rng = MetricsHistory(), Random(1)
    await kept(measured(), tmp_path / "warm")
    tracemalloc.start()
    for at in range(int(NOW - 20 * HOUR), int(NOW - HOUR), 300):
        figures = {f"app_{n}": rng.random() for n in range(50)}
        history.record("n1", told(figures, at), NOW)
    before = tracemalloc.get_traced_memory()[0]
    await storage.save(history, tmp_path, NOW, print)
    after = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert after < before / 2
    history.record("n1", told({"app_0": 7.0}, NOW - 9 * HOUR), NOW)
    points = (await kept(history, tmp_path)).series("n1", "app_0")
    assert points == history.series("n1", "app_0")
    assert (len(points), max(each.high for each in points)) == (19 * 12, 7.0)
