"""The field-by-field diff of two revisions."""

import msgspec
import pytest
from hypothesis import given

from edge.model import MIB, Health, Port, Resources, Volume, Workload
from edge.rollout.shapes import Limit, Rollout, Wave
from edge.status import revision_diff
from edge.status.revision_diff import FieldDiff, SectionDiff
from tests.support import builders as a
from tests.support.strategies import values


def changed(**changes):
    """Return path → (before, after) of workload ``web`` with these changes."""
    new = a.workload("web", **changes)
    result = revision_diff.diff_fields(a.workload("web"), new)
    return {each.path: (each.before, each.after) for each in result}


def test_nested_field_uses_the_manifest_path_and_unit():
    result = changed(resources=Resources(memory=32 * MIB, cpus=0.25))
    assert result == {"resources.memory": ("", "32MiB"), "resources.cpus": ("", "0.25")}


def test_image_is_shown_as_tag_and_digest_prefix():
    result = changed(image=a.image(tag="2", digest="sha256:" + "ab" * 32))
    assert result == {"image": ("web:1 (333333333333)", "web:2 (abababababab)")}


def test_moved_tag_shows_in_the_digest():
    ((before, after),) = changed(image=a.image(digest="sha256:" + "ab" * 32)).values()
    assert before != after
    assert after == "web:1 (abababababab)"


def test_platform_change_is_shown_exactly():
    """Tag and digest alone would look the same."""
    result = a.image()
    one = msgspec.structs.replace(result, platforms=result.platforms[:1])
    ((before, after),) = changed(image=one).values()
    assert "arm64" in before
    assert "arm64" not in after


@pytest.mark.parametrize(
    ("changes", "path", "after"),
    [
        ({"env": {"A": "1"}}, "env.A", '"1"'),
        ({"env": {"A": ""}}, "env.A", '""'),
        ({"ports": (Port(host=80, container=8080),)}, "ports", "[80:8080]"),
        (
            {"ports": (Port(host=1, container=2, protocol="udp", address="10.0.0.1"),)},
            "ports",
            "[10.0.0.1:1:2/udp]",
        ),
        ({"volumes": (Volume(source="d", target="/x", read_only=True),)}, "volumes", "[d:/x:ro]"),
        ({"command": ("sh", "-c")}, "command", '["sh", "-c"]'),
        ({"stop_after": 90.0}, "stop_after", "90s"),
        ({"failover": "strict"}, "failover", '"strict"'),
        ({"init": False}, "init", "false"),
        ({"replicas": 3}, "replicas", "3"),
        ({"secrets": {"token": "/run/t"}}, "secrets.token", '"/run/t"'),
    ],
)
def test_values_use_manifest_syntax(changes, path, after):
    assert changed(**changes)[path][1] == after


def test_new_table_shows_its_fields():
    result = changed(health=Health(tcp=":80", every=1.0))
    assert result["health.tcp"] == ("", '":80"')
    assert result["health.every"] == ("", "1s")


@given(values(Workload), values(Workload))
def test_lists_exactly_the_differing_workload_fields(old, new):
    result = revision_diff.diff_fields(old, new)
    assert bool(result) == (old != new)
    assert all(each.before != each.after for each in result)
    assert revision_diff.diff_fields(old, old) == ()


ONE = a.deployment("web", 1)


def test_first_revision_has_no_diff():
    assert revision_diff.diff_revisions(None, ONE) == ()


def test_ignores_number_date_and_parent():
    assert revision_diff.diff_revisions(ONE, a.deployment("web", 2, parent=a.digest(ONE))) == ()


def test_lists_added_and_removed_workloads():
    two = a.deployment("web", 2, workloads=(a.workload("api"),))
    assert revision_diff.diff_revisions(ONE, two) == (
        SectionDiff(name="api", kind="added"),
        SectionDiff(name="web", kind="removed"),
    )


def test_compares_rollout_settings():
    old = a.deployment("web", 1, rollout=a.rollout())
    waves = (Wave(nodes=("n1",), share=2_500), Wave(share=10_000))
    rollout = a.rollout(waves=waves, max_unavailable=Limit(share=1_250))
    (part,) = revision_diff.diff_revisions(old, a.deployment("web", 2, rollout=rollout))
    assert part == SectionDiff(
        name="[rollout]",
        kind="changed",
        fields=(
            FieldDiff(path="max_unavailable", before="1", after="12.5%"),
            FieldDiff(path="waves", before="[n1, 100%]", after="[n1 and 25%, 100%]"),
        ),
    )


def test_new_rollout_is_one_entry():
    new = a.deployment("web", 2, rollout=a.rollout())
    assert revision_diff.diff_revisions(ONE, new) == (SectionDiff(name="[rollout]", kind="added"),)


@given(values(Rollout), values(Rollout))
def test_lists_every_differing_rollout_field(old, new):
    assert bool(revision_diff.diff_fields(old, new)) == (old != new)


def test_long_wave_names_a_few_devices():
    names = tuple(f"n{number}" for number in range(1, 8))
    assert revision_diff.format_wave(Wave(nodes=names)) == "n1, n2, n3 and 4 more"
    assert revision_diff.format_wave(Wave()) == "no devices"


def test_lists_a_change_of_together():
    before, after = a.deployment("shop"), a.deployment("shop", 2, together=True)
    assert revision_diff.diff_revisions(before, after) == (
        SectionDiff(name="together", kind="added"),
    )
    assert revision_diff.diff_revisions(after, before) == (
        SectionDiff(name="together", kind="removed"),
    )
