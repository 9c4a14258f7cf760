"""A clinic gets a second device, and goes through five nights with a client that keeps writing.

Clocks and timeouts are real. The nights are short instead: each evening sets opening hours that
begin a few minutes later. The tests build on each other.
"""

import json
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from edge.rollout.opening_hours import OPENING_GRACE
from edge.util.units import MINUTE
from tests.support import labs, postgres_image
from tests.support.labs import Lab, wait
from tests.support.loaded_database import LoadedDatabase

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
SETTINGS = f"""every = "site"
publish = "site"
volumes = ["data:{postgres_image.DATA}"]
replicate = {{}}
failover = "available"

[workload.web]
image = "REGISTRY/web:1"
every = "site"
needs = ["postgres"]
"""
NIGHTS = [
    # The first to go off, and the gap; the night's minutes; the first to come on, and the gap.
    ("primary", 45, 6, "primary", 180),  # the night outlasts the delay of `device-gone`
    ("standby", 30, 1, "standby", 100),  # the gap outlasts `failover_after`
    ("primary", 0, 1, "standby", 0),
    ("primary", 30, 1, "standby", 45),
    ("standby", 2, 1, "primary", 20),
]
SHUTDOWN_TIME = 60.0


@pytest.fixture(scope="module")
def database(tmp_path_factory) -> Iterator[LoadedDatabase]:
    with labs.lab(tmp_path_factory.mktemp("nights"), "--nodes", "1") as lab:
        postgres_image.push(lab)
        lab.edgectl("site", "address", "lab", lab.layout.floating_address)
        database = LoadedDatabase(lab, "clinic", 5432, write_interval=0.1)
        database.address = lab.layout.floating_address
        with database.create(SETTINGS).under_load():
            yield database


@pytest.fixture(autouse=True)
def _print_state(database: LoadedDatabase) -> Iterator[None]:
    """The output is shown if the test fails."""
    yield
    for command in ("status", "ps", "volumes", "alerts", "events"):
        print(database.lab.edgectl(command, code=None).stdout)


def open_at(lab: Lab, opening: float) -> None:
    start = datetime.fromtimestamp(opening, UTC)
    hours = ("--opens", f"{start.minute} {start.hour} * * *", "--lasts", "12h", "--zone", "UTC")
    lab.edgectl("site", "hours", "lab", *hours)


def in_turn(action: Callable[[str], None], first: str, gap: float) -> None:
    """Apply an action to both devices; the second does not wait for the first to finish."""
    with ThreadPoolExecutor() as pool:
        begun = pool.submit(action, first)
        time.sleep(gap)
        action("n2" if first == "n1" else "n1")
        begun.result()


def shut_down(lab: Lab, node: str) -> None:
    began_at = time.monotonic()
    lab.lab("shutdown", node)
    took = time.monotonic() - began_at
    print(f"{node} shut down in {took:.0f} s")
    assert took < SHUTDOWN_TIME


def roles(database: LoadedDatabase) -> dict[str, str]:
    """Wait until the site is healthy and has a new copy; return its primary and its standby."""
    database.wait_for_commit()
    standby = database.standby()
    wait(lambda: database.lab.edgectl("status", code=None).returncode == 0, "health", every=2)
    return {"standby": standby, "primary": "n2" if standby == "n1" else "n1"}


def raised_alerts(lab: Lab, since: float) -> list[str]:
    events = map(
        json.loads, lab.edgectl("events", "--since", "1h", "-o", "json").stdout.splitlines()
    )
    alerts = (each for each in events if each["kind"] == "alert" and each["at"] > since)
    return [each["text"] for each in alerts if " began: " in each["text"]]


def test_second_device_becomes_the_standby_without_a_deploy(database: LoadedDatabase) -> None:
    database.lab.lab("add")
    database.lab.edgectl("secret", "sync", "--yes")
    assert roles(database) == {"primary": "n1", "standby": "n2"}


@pytest.mark.parametrize("night", NIGHTS, ids=lambda night: "-".join(map(str, night)))
def test_night_raises_no_alert_and_loses_nothing(database: LoadedDatabase, night: tuple) -> None:
    first_off, off_gap, minutes, first_on, on_gap = night
    lab = database.lab
    evening = time.time()
    devices = roles(database)
    opening = round((time.time() + off_gap) / MINUTE + minutes) * MINUTE
    open_at(lab, opening)
    in_turn(lambda node: shut_down(lab, node), devices[first_off], off_gap)
    wait(lambda: {e["state"] for e in lab.rows("get", "nodes")} == {"closed"}, "the closing")
    lab.edgectl("status")
    assert '"is_shut_down": true' in lab.edgectl("describe", "node", "n1", "-o", "json").stdout
    time.sleep(max(0.0, opening - time.time()))
    in_turn(lambda node: lab.lab("boot", node), devices[first_on], on_gap)
    booted_at = time.monotonic()
    database.wait_for_commit()
    print(f"the client writes {time.monotonic() - booted_at:.0f} s after the last boot")
    roles(database)  # the second device may still be booting
    assert not database.missing_rows()
    assert sorted(state for _, state in database.volumes()) == ["copy", "in-use"]
    assert not raised_alerts(lab, evening)


def test_site_that_stays_off_raises_the_alert(database: LoadedDatabase) -> None:
    """The site opened 13 minutes before its devices go off, which leaves two of its grace."""
    lab = database.lab
    evening = time.time()
    grace_ends_at = (evening // MINUTE + 2) * MINUTE
    open_at(lab, grace_ends_at - OPENING_GRACE)
    in_turn(lambda node: shut_down(lab, node), "n1", 0)
    time.sleep(max(0.0, grace_ends_at - 5 - time.time()))
    assert not raised_alerts(lab, evening)
    alerts = wait(lambda: raised_alerts(lab, evening), "the alert", within=7 * MINUTE, every=5)
    assert "device-gone" in " ".join(alerts)
    in_turn(lambda node: lab.lab("boot", node), "n2", 0)
    assert not database.missing_rows()
