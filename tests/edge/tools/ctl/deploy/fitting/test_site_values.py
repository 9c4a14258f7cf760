"""Keys that the manifest lacks come from the sites' records, and are checked for each site."""

import pytest
from msgspec.structs import replace

from edge import manifest
from edge.documents import Deployment, schemas
from edge.errors import ManifestError
from edge.model import HeldProgram, substitution
from edge.rollout import windows
from edge.tools.ctl.apply import export
from edge.tools.ctl.deploy.fitting import site_values
from node.rollout.limits import LocalDevice
from tests.support import builders as a

MANIFEST = """
name = "shop"
[rollout]
window = { opens = "0 @{hour} * * *", lasts = "@{lasts}", zone = "@{timezone}", spread = "10m" }
[workload.web]
image = "registry.example/app:1"
every = "site"
telemetry = true
volumes = ["data:/data"]
env = { PHONE = "@{phone}" }
hours = { opens = "0 @{hour} * * *", lasts = "@{lasts}", zone = "@{timezone}" }
alerts.warm = { metric = "temp_c", above = "@{high}", below = "@{low}" }
[workload.web.backup]
repository = "rest:https://@{server}/@{site}"
password_secret = "pw"
zone = "@{timezone}"
[workload.job]
image = "registry.example/app:1"
every = "site"
run = { at = "0 @{hour} * * *", zone = "@{timezone}", spread = "30m" }
"""
VALUES = {
    "hour": "7",
    "lasts": "2h",
    "timezone": "Asia/Tokyo",
    "phone": "123",
    "high": "8",
    "low": "-2.5",
    "server": "backup.example",
}


def signed(text: str = MANIFEST) -> Deployment:
    parsed = manifest.parse(text)
    image = a.workload("web").image
    templates = [replace(each.template, image=image) for each in parsed.workloads]
    templates = [replace(e, backup=e.backup and replace(e.backup, image=image)) for e in templates]
    keys = site_values.undefined_keys(templates)
    workloads = tuple(site_values.with_site_keys(each, keys) for each in templates)
    return a.deployment(workloads=workloads, rollout=parsed.rollout and parsed.rollout.template)


def device(values: dict[str, str]) -> LocalDevice:
    return LocalDevice(name="n1", site="a", labels={}, site_values=values)


def invalid_keys(**changes: str) -> set[str]:
    revision = signed()
    found = site_values.find_invalid_values(
        revision.workloads, revision.rollout, "a", VALUES | changes
    )
    return {key for key, _ in found}


def test_every_setting_takes_the_sites_value():
    revision = signed()
    job, web = (substitution.workload_on_device(e, device(VALUES)) for e in revision.workloads)
    window = windows.at_site(revision.rollout.window, "a", VALUES)
    assert web.env == {"PHONE": "123"}
    assert (web.alerts["warm"].above, web.alerts["warm"].below) == (8, -2.5)
    assert {job.run.at, web.hours.opens, window.opens} == {"0 7 * * *"}
    assert {job.run.zone, web.hours.zone, web.backup.zone, window.zone} == {"Asia/Tokyo"}
    helper = substitution.workload_on_device(web.backup_helper, device(VALUES))
    assert helper.env["RESTIC_REPOSITORY"] == "rest:https://backup.example/a"
    assert not invalid_keys()


@pytest.mark.parametrize("key", sorted(VALUES.keys() - {"server"}))
def test_replica_waits_without_a_value(key):
    others = {name: text for name, text in VALUES.items() if name != key}
    assert substitution.missing_value(signed().workloads[1], device(others)) == key


@pytest.mark.parametrize(
    ("key", "text"),
    [("high", "warm"), ("high", "nan"), ("hour", "24"), ("hour", "mon"), ("lasts", "1s")],
)
def test_invalid_value_is_found_before_signing_and_makes_a_replica_wait(key, text):
    assert invalid_keys(**{key: text}) == {key}
    web = signed().workloads[1]
    assert substitution.missing_value(web, device(VALUES | {key: text})) == key
    substitution.workload_on_device(web, device(VALUES | {key: text}))


def test_zones_and_combinations_are_checked_before_signing():
    assert invalid_keys(timezone="Mars/Olympus") == {"timezone"}
    assert invalid_keys(low="9") == {"high", "low"}
    assert "lasts" in invalid_keys(lasts="5m")  # shorter than the window's spread


@pytest.mark.parametrize("values", [{}, VALUES | {"hour": "x"}, VALUES | {"timezone": "../x"}])
def test_window_stays_closed_without_valid_values(values):
    window = windows.at_site(signed().rollout.window, "a", values)
    assert windows.opens_next(window, a.NOW) is None


def test_every_use_of_a_sites_value_keeps_the_revision_from_older_devices():
    table = {"phone": site_values.FROM_SITE}
    backup = signed().workloads[1].backup
    held = HeldProgram(sites={"a": 1}, image=backup.image, value_tables=table)
    uses = (
        {"value_tables": table},
        {"site_values": table},
        {"held": (held,)},
        {"backup": replace(backup, templates={})},
    )
    for use in uses:
        revision = a.deployment(workloads=(a.workload("web", **use),))
        assert schemas.required_schema(revision)[0] > schemas.OLDEST_SCHEMA


def test_exported_manifest_keeps_the_placeholders():
    exported = signed(export.export_manifest(signed()).text)
    assert site_values.all_site_keys(exported.workloads) == VALUES.keys()
    assert exported.workloads[1].backup.templates == {"zone": "@{timezone}"}


@pytest.mark.parametrize("key", ["Hour", "site", "fact.arch"])
def test_key_that_no_site_can_have_is_refused_offline(key):
    with pytest.raises(ManifestError):
        manifest.parse(MANIFEST.replace("@{high}", f"@{{{key}}}"))


def test_record_remembers_when_each_value_changed():
    first = a.site_record(values={"a": "1", "b": "1"})
    second = a.site_record(2, values={"a": "2", "b": "1", "c": "1"}).succeeding(first)
    third = a.site_record(3, values={"a": "2", "b": "2"}).succeeding(second)
    assert (second.changed_in, third.changed_in) == ({"a": 2}, {"a": 2, "b": 3})
