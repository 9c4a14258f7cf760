import asyncio
import tracemalloc
from contextlib import suppress
from pathlib import Path
from random import Random

from hub.telemetry import storage
from hub.telemetry.history import MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600.0 + 1800.0
HOUR, DAY = 3600.0, 24 * 3600.0


async def save_and_load(history: MetricsHistory, state: Path, now: float = NOW) -> MetricsHistory:
    """Return the history as a restarted hub would load it."""
    logged: list[str] = []
    await storage.save_history(history, state, now, logged.append)
    loaded = MetricsHistory()
    storage.load_history(loaded, state, now, logged.append)
    assert logged == []
    return loaded


def three_hours() -> MetricsHistory:
    """Return three hours of history for two devices."""
    history = MetricsHistory()
    for hours in (2, 1, 0):
        for node in ("n1", "n2"):
            history.record(
                node,
                metrics_message({"temp_c": 40.0 + hours}, NOW - hours * HOUR),
                NOW - hours * HOUR,
            )
    return history


async def test_history_survives_a_restart(tmp_path: Path) -> None:
    history = three_hours()
    loaded = await save_and_load(history, tmp_path)
    for node in ("n1", "n2"):
        assert (
            loaded.points_of_last_day(node, ["temp_c"])["temp_c"]
            == history.points_of_last_day(node, ["temp_c"])["temp_c"]
        )
        assert loaded.latest(node) == {"temp_c": 40.0}
    loaded.record("n1", metrics_message({"temp_c": 50.0}, NOW + 60), NOW + 60)
    assert [each.high for each in loaded.points_of_last_day("n1", ["temp_c"])["temp_c"]] == [
        42.0,
        41.0,
        50.0,
    ]


async def test_rewrites_only_changed_hours(tmp_path: Path) -> None:
    """This limits wear on a memory card."""
    history = three_hours()
    await save_and_load(history, tmp_path)
    before = {path.name: path.stat().st_ino for path in (tmp_path / "telemetry").iterdir()}
    history.record("n1", metrics_message({"temp_c": 50.0}, NOW), NOW)
    await save_and_load(history, tmp_path)
    after = {path.name: path.stat().st_ino for path in (tmp_path / "telemetry").iterdir()}
    assert len(before) == 3
    assert len(before.items() & after.items()) == 2


async def test_deletes_files_older_than_a_day(tmp_path: Path) -> None:
    history = three_hours()
    await save_and_load(history, tmp_path)
    history.record("n1", metrics_message({"temp_c": 1.0}, NOW + 2 * DAY), NOW + 2 * DAY)
    loaded = await save_and_load(history, tmp_path, NOW + 2 * DAY)
    assert len(list((tmp_path / "telemetry").iterdir())) == 1
    assert loaded.device_names == ("n1",)


async def test_corrupt_file_is_logged_and_skipped(tmp_path: Path) -> None:
    await save_and_load(three_hours(), tmp_path)
    newest = max((tmp_path / "telemetry").iterdir())
    newest.write_bytes(b"\x00" * 100)
    logged: list[str] = []
    loaded = MetricsHistory()
    storage.load_history(loaded, tmp_path, NOW, logged.append)
    assert len(loaded.points_of_last_day("n1", ["temp_c"])["temp_c"]) == 2
    assert str(newest) in logged[0]


async def test_failed_write_is_logged_and_retried(tmp_path: Path) -> None:
    history, logged = three_hours(), []
    (tmp_path / "telemetry").write_text("in the way")
    await storage.save_history(history, tmp_path, NOW, logged.append)
    assert logged
    (tmp_path / "telemetry").unlink()
    loaded = await save_and_load(history, tmp_path)
    assert len(loaded.points_of_last_day("n1", ["temp_c"])["temp_c"]) == 3


async def test_saves_on_shutdown(tmp_path: Path) -> None:
    loop = asyncio.create_task(
        storage.save_periodically(three_hours(), tmp_path, lambda: NOW, lambda _: None)
    )
    await asyncio.sleep(0)
    loop.cancel()
    with suppress(asyncio.CancelledError):
        await loop
    assert len(list((tmp_path / "telemetry").iterdir())) == 3


async def test_finished_hours_are_evicted_from_memory(tmp_path: Path) -> None:
    """A day of 10,000 devices would take half a gigabyte. Late data can still be added."""
    history, rng = MetricsHistory(), Random(1)
    await save_and_load(three_hours(), tmp_path / "warm")
    tracemalloc.start()
    for at in range(int(NOW - 20 * HOUR), int(NOW - HOUR), 300):
        values = {f"app_{n}": rng.random() for n in range(50)}
        history.record("n1", metrics_message(values, at), NOW)
    before = tracemalloc.get_traced_memory()[0]
    await storage.save_history(history, tmp_path, NOW, print)
    after = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert after < before / 2
    history.record("n1", metrics_message({"app_0": 7.0}, NOW - 9 * HOUR), NOW)
    points = (await save_and_load(history, tmp_path)).points_of_last_day("n1", ["app_0"])["app_0"]
    assert points == history.points_of_last_day("n1", ["app_0"])["app_0"]
    assert (len(points), max(each.high for each in points)) == (19 * 12, 7.0)
