"""Which backup or restore point ``--from TIME`` selects."""

from datetime import datetime
from zoneinfo import ZoneInfo

import click
import pytest

from edge.tools.ctl.commands.shared.version_option import parse_version
from edge.tools.ctl.volumes import version_choice
from edge.tools.ctl.volumes.rows import BackupRow, PointRow
from edge.tools.ctl.volumes.version_choice import VersionId

AUCKLAND = ZoneInfo("Pacific/Auckland")
VOLUME = {"deployment": "vet", "volume": "data", "node": "n1", "size": 1, "revision": 1, "key": ""}


def local(text):
    return datetime.fromisoformat(f"2027-01-{text}").replace(tzinfo=AUCKLAND).timestamp()


def backup(counter, at):
    return BackupRow(id=at, counter=counter, time=local(at), is_other_history=False, **VOLUME)


def point(at, dropped=""):
    fields = {"before": "boot", "series": "1", "stored": 1, "dropped": dropped}
    return PointRow(id=at, time=local(at), **fields, **VOLUME)


def choose(rows, text):
    chosen = version_choice.choose(rows, parse_version(text), AUCKLAND, local("10T09:00"))
    return chosen and chosen.id


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("yesterday", "09T23:30"),
        ("2027-01-08", "08T02:00:40"),
        ("2027-01-08T02:00", "08T02:00:40"),  # as it is listed
        ("2027-01-08T01:59", None),
        ("2027-01-09T13:00", "09T12:00"),
        ("2027-01-09T13:30Z", "10T02:00"),
        ("2027-01-09T20:00", "09T12:00"),
        ("latest", "10T02:00"),
    ],
)
def test_a_time_is_in_the_zone_of_the_site(text, expected):
    backups = [backup(1, "08T02:00:40"), backup(2, "09T23:30"), backup(3, "10T02:00")]
    points = [point("09T12:00"), point("09T18:00", dropped="no space"), point("10T08:00")]
    assert choose([*backups, *points], text) == expected


def test_the_latest_backup_does_not_depend_on_a_clock():
    assert choose([backup(1, "30T02:00"), backup(2, "09T02:00")], "latest") == "09T02:00"


@pytest.mark.parametrize("text", ["20270108", "1234567d"])
def test_an_id_is_never_read_as_a_time(text):
    assert parse_version(text) == VersionId(text)


def test_other_words_are_refused():
    with pytest.raises(click.BadParameter):
        parse_version("tuesday")
