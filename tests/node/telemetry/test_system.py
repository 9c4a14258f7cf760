"""System metrics from /proc and /sys."""

from pathlib import Path

import pytest

from node.telemetry import system
from node.telemetry.system import CpuTime

STAT = "cpu  100 0 50 800 50 0 0 0 0 0\ncpu0 1 2 3\n"
MEMINFO = "MemTotal:  1000 kB\nMemFree: 10 kB\nMemAvailable:   400 kB\n"


def test_iowait_is_not_busy_time():
    assert system.parse_cpu(STAT) == CpuTime(busy=150, total=1000)


def test_cpu_percent_covers_the_time_between_two_readings():
    before, after = CpuTime(busy=100, total=1000), CpuTime(busy=150, total=1100)
    assert system.cpu_percent(before, after) == 50.0


def test_cpu_percent_is_zero_without_elapsed_ticks():
    same = CpuTime(busy=1, total=10)
    assert system.cpu_percent(same, same) == 0.0


def test_used_memory_is_total_minus_available():
    assert system.parse_memory(MEMINFO) == {
        "mem_used_bytes": 600 * 1024,
        "mem_total_bytes": 1000 * 1024,
    }


def test_reads_the_metrics_of_this_machine(tmp_path):
    reading = system.sample_system_metrics(None, tmp_path)
    assert {"cpu_percent", "mem_used_bytes", "disk_free_bytes"} <= set(reading.values)
    has_sensor = (Path("/") / system.TEMPERATURE_PATH).exists()
    assert ("temp_c" in reading.values) <= has_sensor


NET = """Inter-|   Receive                     |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets
    lo: 900 1 0 0 0 0 0 0 900 1 0 0 0 0 0 0
  eth0: 100 1 0 0 0 0 0 0 20 1 0 0 0 0 0 0
 veth1: 5000 1 0 0 0 0 0 0 4000 1 0 0 0 0 0 0
"""


def test_traffic_counts_only_physical_interfaces():
    """A bridge would count every byte twice."""
    counts = system.parse_network(NET)
    assert system.sum_traffic(counts, ["eth0"]) == {"net_rx_bytes": 100, "net_tx_bytes": 20}


def test_without_physical_interfaces_all_but_loopback_count():
    assert system.sum_traffic(system.parse_network(NET), []) == {
        "net_rx_bytes": 5100,
        "net_tx_bytes": 4020,
    }


def test_partitions_are_not_counted_twice():
    stats = "179 0 mmcblk0 1 0 8 0 2 0 16 0 0 0 0\n179 1 mmcblk0p1 1 0 8 0 2 0 16 0 0 0"
    assert system.parse_disk_bytes_written(stats, ["mmcblk0"]) == 16 * 512


@pytest.mark.parametrize(("bits", "percent"), [("50000\n", 0.0), ("50005\n", 100.0)])
@pytest.mark.parametrize("soc", ["soc", "soc@107c000000"])
def test_reads_raspberry_pi_throttling(tmp_path, soc, bits, percent):
    """The upper bits are past throttling; the lower bits are the current state."""
    file = tmp_path / f"sys/devices/platform/{soc}/{soc}:firmware/get_throttled"
    file.parent.mkdir(parents=True)
    file.write_text(bits)
    assert system.cpu_throttled_percent(tmp_path) == {"throttled_percent": percent}


@pytest.mark.parametrize(("state", "percent"), [("0", 0.0), ("3", 100.0)])
def test_reads_throttling_from_cpu_cooling_devices_but_not_fans(tmp_path, state, percent):
    for number, (kind, now) in enumerate([("pwm-fan", "4"), ("cpufreq-cpu0", state)]):
        folder = tmp_path / system.COOLING_DEVICES_PATH / f"cooling_device{number}"
        folder.mkdir(parents=True)
        (folder / "type").write_text(kind)
        (folder / "cur_state").write_text(now)
    assert system.cpu_throttled_percent(tmp_path) == {"throttled_percent": percent}


def test_omits_throttling_without_a_source(tmp_path):
    assert system.cpu_throttled_percent(tmp_path) == {}


def test_reads_under_voltage_with_a_mainline_kernel(tmp_path):
    sensor = tmp_path / "sys/class/hwmon/hwmon1"
    sensor.mkdir(parents=True)
    (sensor / "name").write_text("rpi_volt\n")
    (sensor / "in0_lcrit_alarm").write_text("1\n")
    assert system.cpu_throttled_percent(tmp_path) == {"throttled_percent": 100.0}
