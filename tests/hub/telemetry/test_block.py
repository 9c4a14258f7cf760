import random

import pytest

from edge.api.telemetry import TelemetryPoint
from edge.telemetry.aggregation import SeriesSummary
from hub.telemetry import block
from hub.telemetry.block import RESOLUTION_SECONDS, UncompressedBlock

HOUR = 500_000 * 3600.0


def flat(value: float) -> SeriesSummary:
    """A single reading."""
    return SeriesSummary(value, value, value)


def points_of(rows: UncompressedBlock, key: str = "cpu_percent") -> list[TelemetryPoint]:
    return list(block.iter_data_points(rows[key]))


def test_point_keeps_the_extremes_of_five_minutes() -> None:
    rows: UncompressedBlock = {}
    for second, value in ((0, 5.0), (60, 90.0), (120, 2.0), (180, 7.0), (300, 8.0)):
        block.add_point(rows, "cpu_percent", HOUR + second, flat(value))
    assert points_of(rows) == [
        TelemetryPoint(at=HOUR, low=2.0, last=7.0, high=90.0),
        TelemetryPoint(at=HOUR + RESOLUTION_SECONDS, low=8.0, last=8.0, high=8.0),
    ]


def test_point_includes_the_extremes_that_the_device_reported() -> None:
    rows: UncompressedBlock = {}
    block.add_point(rows, "temp_c", HOUR, SeriesSummary(30.0, 40.0, 80.0))
    block.add_point(rows, "temp_c", HOUR + 60, SeriesSummary(35.0, 36.0, 37.0))
    assert points_of(rows, "temp_c") == [TelemetryPoint(at=HOUR, low=30.0, last=36.0, high=80.0)]


def test_late_values_are_inserted_in_time_order() -> None:
    rows: UncompressedBlock = {}
    for second in (900, 0, 600, 610, 300):
        block.add_point(rows, "cpu_percent", HOUR + second, flat(float(second)))
    assert [each.at - HOUR for each in points_of(rows)] == [0.0, 300.0, 600.0, 900.0]
    assert points_of(rows)[2].high == 610.0


def test_pack_and_unpack_round_trip() -> None:
    rows: UncompressedBlock = {}
    block.add_point(rows, "net_sent_bytes", HOUR, flat(2.0**50 + 1))
    block.add_point(rows, "net_sent_bytes", HOUR + 300, flat(2.0**50 + 2))
    block.add_point(rows, "temp_c", HOUR, flat(-12.5))
    assert block.decompress_block(block.compress_block(rows)) == rows


@pytest.mark.parametrize("cut", [0, 1, 20, -1])
def test_rejects_a_truncated_block(cut: int) -> None:
    rows: UncompressedBlock = {}
    block.add_point(rows, "temp_c", HOUR, flat(1.0))
    with pytest.raises(ValueError, match="block of telemetry"):
        block.decompress_block(block.compress_block(rows)[:cut])


def test_packed_hour_is_small() -> None:
    """A day of 1,000 devices has to fit into the hub's 300 MB."""
    rng, rows = random.Random(1), UncompressedBlock()
    for minute in range(60):
        for number in range(20):
            moves = number < 8
            value = round(rng.uniform(0, 100), 1) if moves else 4_000_000_000.0
            block.add_point(rows, f"figure_{number}_bytes", HOUR + 60 * minute, flat(value))
    assert len(block.compress_block(rows)) < 2_000
