"""Alert limits, hours, schedules and windows with a value for each site."""

import pytest
from msgspec.structs import replace

from edge import manifest
from edge.documents import schemas
from edge.errors import ManifestError
from edge.model import Hours, Workload, substitution
from edge.rollout import replacement, windows
from edge.rollout.shapes import Window
from edge.tools.ctl.apply import export
from edge.util.units import HOUR, KIB
from tests.support import builders as a

MANIFEST = """name = "energy"
[workload.meter]
image = "registry.example/meter:1"
every = "site"
telemetry = true
alerts.overload = { metric = "power_w", above = "@{limit}", below = 0 }
hours = { opens = "0 @{from} * * 1-5", lasts = "@{for}", zone = "@{zone}" }
[values]
limit = "5000"
from = "8"
for = "10h"
zone = "UTC"
[values.site.hotel]
limit = "12000.5"
from = "6"
for = "90m"
zone = "Europe/Berlin"
"""


def meter(text: str = MANIFEST) -> Workload:
    parsed = manifest.with_files(manifest.parse(text), lambda _: b"")
    assert (parsed.notices, parsed.literal_placeholders) == ((), ())
    return replace(parsed.workloads[0].template, image=a.image())


def test_site_gets_its_own_limit_and_hours() -> None:
    local = substitution.workload_at_site(meter(), "hotel")
    assert (local.alerts["overload"].above, local.alerts["overload"].below) == (12000.5, 0)
    assert local.hours == Hours(opens="0 6 * * 1-5", lasts=1.5 * HOUR, zone="Europe/Berlin")


def test_site_without_values_gets_the_defaults() -> None:
    local = substitution.workload_at_site(meter(), "bakery")
    assert local.alerts["overload"].above == 5000
    assert local.hours == Hours(opens="0 8 * * 1-5", lasts=10 * HOUR)


def test_new_limit_keeps_the_container() -> None:
    assert replacement.can_keep_container(meter(), meter(MANIFEST.replace("12000.5", "9000")))


def test_release_0_4_is_not_sent_a_revision_with_these_values() -> None:
    assert schemas.required_schema(a.deployment(workloads=(meter(),)))[0] == 13


def test_exported_manifest_has_the_same_settings() -> None:
    assert meter(export.export_manifest(a.deployment(workloads=(meter(),))).text) == meter()


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ('"12000.5"', '"high"', "values.site.hotel.limit"),
        ('"12000.5"', '"nan"', "values.site.hotel.limit"),
        ('"12000.5"', '"-1"', "values.site.hotel"),
        ('"6"', '"25"', "values.site.hotel.from"),
        ('"90m"', '"90"', "values.site.hotel.for"),
        ('"90m"', '"1h30m"', "values.site.hotel.for"),  # 0.6.0 cannot read it
        ("Europe/Berlin", "Europe/Bonn", "values.site.hotel.zone"),
        ('limit = "5000"', "", "workload.meter.alerts.overload.above"),
        ('limit = "5000"', 'limit = "much"', "workload.meter.alerts.overload.above"),
        ("values.site.hotel", "values.node.n1", "workload.meter.alerts.overload.above"),
        ("@{zone}", "@{site}", "workload.meter.hours.zone"),
        ("1-5", "mon-fri", "workload.meter.hours.opens"),
    ],
)
def test_invalid_value_is_refused_at_its_place(old: str, new: str, path: str) -> None:
    with pytest.raises(ManifestError) as caught:
        manifest.parse(MANIFEST.replace(old, new))
    assert caught.value.path == path
    assert caught.value.line


def test_manifest_holds_twenty_values_for_two_hundred_sites() -> None:
    keys = [f"setting-{number}" for number in range(20)]
    env = ", ".join(f'V{number} = "@{{{key}}}"' for number, key in enumerate(keys))
    text = f'name = "energy"\n[workload.w]\nimage = "registry.example/w:1"\nenv = {{ {env} }}\n'
    for site in range(200):
        text += f"[values.site.customer-{site}]\n"
        text += "".join(f'{key} = "a value of 20 bytes."\n' for key in keys)
    assert len(text) > 64 * KIB
    assert a.signed(a.deployment(workloads=(meter(text),)))


COLLECTING = (
    MANIFEST.replace(
        'hours = { opens = "0 @{from} * * 1-5", lasts = "@{for}", zone = "@{zone}" }',
        """[[workload.meter.collect]]
topic = "mqtt://10.0.0.9/meter"
values = { energy_total = "e" }
ignore = { energy_total = [0, 65535] }
time = "t"
zone = "@{zone}"
""",
    )
    .replace('from = "8"\nfor = "10h"\n', "")
    .replace('from = "6"\nfor = "90m"\n', "")
)


def test_site_gets_its_own_zone_for_the_times_of_its_sensors() -> None:
    workload = meter(COLLECTING)
    local = [substitution.workload_at_site(workload, site) for site in ("hotel", "bakery")]
    assert [each.collect[0].zone for each in local] == ["Europe/Berlin", "UTC"]
    assert meter(export.export_manifest(a.deployment(workloads=(workload,))).text) == workload


@pytest.mark.parametrize(
    ("old", "new"), [("@{zone}", "UTC"), ("ignore = { energy_total = [0, 65535] }", "")]
)
def test_release_0_5_is_not_sent_the_new_keys_of_collect(old: str, new: str) -> None:
    workload = manifest.parse(COLLECTING.replace(old, new)).workloads[0].template
    assert schemas.required_schema(a.deployment(workloads=(workload,)))[0] == 14


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ("Europe/Berlin", "Europe/Bonn", "values.site.hotel.zone"),
        ('zone = "UTC"', "", "workload.meter.collect[0].zone"),
        ("energy_total = [0, 65535]", "energy = [0]", "workload.meter.collect[0].ignore.energy"),
        ("[0, 65535]", "0", "workload.meter.collect[0].ignore.energy_total"),
        ("[0, 65535]", '["off"]', "workload.meter.collect[0].ignore.energy_total"),
    ],
)
def test_invalid_collect_is_refused_at_its_place(old: str, new: str, path: str) -> None:
    with pytest.raises(ManifestError) as raised:
        manifest.parse(COLLECTING.replace(old, new))
    assert raised.value.path == path


FACTORIES = """name = "lines"
[workload.export]
image = "registry.example/export:1"
every = "site"
run = { at = "0 @{hour} * * *", zone = "@{zone}" }
[rollout]
window = { opens = "0 @{hour} * * @{day}", lasts = "@{lasts}", zone = "@{zone}", spread = "@{gap}" }
[values]
hour = "2"
day = "0"
lasts = "2h"
gap = "0s"
zone = "UTC"
[values.site."acme-*"]
hour = "22"
zone = "Europe/Berlin"
gap = "10m"
[values.site."*-l2"]
day = "6"
zone = "Europe/Berlin"
[values.site.acme-l3]
hour = "23"
"""


def window_of(text: str) -> Window:
    return manifest.parse(text).rollout.template.window


@pytest.mark.parametrize(
    ("site", "opens", "zone", "spread"),
    [
        ("bolt-l1", "0 2 * * 0", "UTC", 0),
        ("acme-l1", "0 22 * * 0", "Europe/Berlin", 600),
        ("acme-l2", "0 22 * * 6", "Europe/Berlin", 600),
        ("acme-l3", "0 23 * * 0", "Europe/Berlin", 600),
    ],
)
def test_window_and_schedule_follow_the_name_then_the_patterns(site, opens, zone, spread) -> None:
    expected = Window(opens=opens, lasts=2 * HOUR, zone=zone, spread=spread)
    assert windows.at_site(window_of(FACTORIES), site) == expected
    job = substitution.workload_at_site(meter(FACTORIES), site).run
    assert (job.at, job.zone) == (f"{opens[:-1]}*", zone)


def test_window_with_values_needs_schema_14_and_is_exported() -> None:
    rollout = manifest.parse(FACTORIES).rollout.template
    assert schemas.required_schema(a.deployment(rollout=rollout))[0] == 14
    assert schemas.required_schema(a.deployment(workloads=(meter(FACTORIES),)))[0] == 14
    signed = a.deployment(workloads=(meter(FACTORIES),), rollout=rollout)
    text = export.export_manifest(signed).text
    assert (meter(text), window_of(text)) == (meter(FACTORIES), rollout.window)


@pytest.mark.parametrize(
    ("old", "new", "path"),
    [
        ('day = "6"', 'hour = "6"', 'values.site."acme-*".hour'),
        ('day = "6"', 'day = "9"', 'values.site."*-l2".day'),
        ('day = "6"', 'day = "sat"', 'values.site."*-l2".day'),
        ('gap = "10m"', 'gap = "3h"', 'values.site."acme-*".gap'),
        ('hour = "23"', 'hour = "24"', "values.site.acme-l3.hour"),
        ('lasts = "2h"', 'lasts = "2s"', "rollout.window.lasts"),
        ('"acme-*"', '"Acme*"', 'values.site."Acme*"'),
        ('spread = "@{gap}"', "templates = {}", "rollout.window.templates"),
    ],
)
def test_invalid_window_is_refused_at_its_place(old: str, new: str, path: str) -> None:
    with pytest.raises(ManifestError) as caught:
        manifest.parse(FACTORIES.replace(old, new))
    assert caught.value.path == path
    assert caught.value.line
