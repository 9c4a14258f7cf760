"""The security warnings and notes that `plan` shows for a workload."""

from typing import Any

import msgspec
import pytest

from edge import manifest
from edge.model import Health, Resources, Security, Ulimit, Volume, Workload
from tests.support import builders

WEAKER: dict[str, dict[str, Any]] = {
    "capability NET_ADMIN": {"security": Security(capabilities=("NET_ADMIN",))},
    "gain privileges": {"security": Security(privileges=True)},
    "seccomp is off": {"security": Security(seccomp=False)},
    "the device's network": {"network": "host"},
    "uses the device's /dev/video0": {"devices": ("/dev/video0",)},
    "reads and writes /srv": {"volumes": (Volume(source="/srv", target="/x"),)},
    "reads /srv": {"volumes": (Volume(source="/srv", target="/x", read_only=True),)},
    "may start 999": {"resources": Resources(pids=999)},
    "without an init": {"init": False},
    "root in the container keeps": {"security": Security(root_capabilities=("KILL",))},
    "raise its own priority": {"ulimits": {"rtprio": Ulimit(soft=9, hard=9)}},
    "runs as root": {"user": "0:0"},
    "9 standby devices": {"takers": 9, "secrets": {"a": "/run/s/a"}},
}


@pytest.mark.parametrize("sentence", WEAKER)
def test_warns_of_each_weaker_setting(sentence: str) -> None:
    result = manifest.weakenings(builders.workload(**WEAKER[sentence]))
    assert len(result) == 1
    assert sentence in result[0]


def test_defaults_have_no_warning() -> None:
    assert manifest.weakenings(builders.workload()) == ()


@pytest.mark.parametrize(
    "changes",
    [
        {"volumes": (Volume(source="data", target="/x"),)},
        {"security": Security(read_only=True)},
        {"resources": Resources(pids=10, memory=2**25)},
        {"user": "app"},
        {"takers": 9},
        {"network": "none"},
    ],
)
def test_equal_or_stricter_settings_have_no_warning(changes: dict[str, Any]) -> None:
    assert manifest.weakenings(builders.workload(**changes)) == ()


def test_every_security_field_is_covered() -> None:
    """A new field of `Security` needs a warning, unless it only hardens."""
    fields = {field.name for field in msgspec.structs.fields(Security)}
    assert fields == {"capabilities", "root_capabilities", "privileges", "seccomp", "read_only"}


@pytest.mark.parametrize("failover", ["strict", "available"])
def test_failover_without_volumes_has_no_note(failover: str) -> None:
    assert manifest.notes(builders.workload(failover=failover)) == ()


def test_failover_none_has_no_note() -> None:
    assert manifest.notes(builders.workload()) == ()


def test_notes_data_that_stays_behind_on_failover() -> None:
    volumes = (Volume(source="/srv/data", target="/x"),)
    moving = builders.workload(failover="available", volumes=volumes)
    assert "what is in /srv/data stays" in manifest.notes(moving)[-1]


@pytest.mark.parametrize(
    ("health", "is_noted"),
    [
        (Health(http="http://localhost:80/healthz"), True),
        (Health(tcp="127.0.0.1:80"), True),
        (Health(http="http://:80/healthz"), False),
        (Health(tcp=":80"), False),
        (Health(command=("true",)), False),
    ],
)
def test_notes_a_probe_of_localhost(health: Health, is_noted: bool) -> None:
    """In other tools localhost is the container; here it is the device."""
    notes = manifest.notes(builders.workload(health=health))
    assert ["asks the device" in each for each in notes] == [True] * is_noted
    beside = builders.workload(health=health, network="host")
    assert not manifest.notes(beside)


def test_notes_zero_replicas() -> None:
    none: Workload = builders.workload(replicas=0)
    assert "runs nowhere" in manifest.notes(none)[0]
