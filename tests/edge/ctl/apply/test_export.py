"""A deployment, written as a manifest and read again."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import manifest
from edge.ctl.apply import export
from edge.placement import substitution
from edge.rollout.shapes import Limit, Rollout, Wave
from edge.rollout.strategies import STRATEGIES
from tests.edge.test_manifest import FIELDS, HOSTS, subset, text_of
from tests.support import builders
from tests.support.services import POSTED, POSTED_BEFORE


def resolved(text, files=None):
    """The workloads of a manifest, with an image that is there."""
    parsed = manifest.parse(text)
    parsed = manifest.with_files(parsed, lambda name: (files or {})[name].encode())
    image = builders.image()
    return manifest.resolve(parsed, dict.fromkeys(manifest.images(parsed), image))


@given(st.dictionaries(HOSTS, subset(FIELDS), min_size=1, max_size=2))
def test_what_is_written_says_the_same(tables):
    """Every field, whatever is in it."""
    workloads = resolved(text_of(tables))
    made = export.export_manifest(builders.deployment("app", workloads=workloads))
    assert resolved(made.text) == workloads


def test_files_come_along():
    """Each under a name of its own."""
    texts = {"/etc/a/app.conf": "one", "/etc/b/app.conf": "two"}
    workload = builders.workload("web", files=texts)
    made = export.export_manifest(builders.deployment("shop", workloads=(workload,)))
    assert sorted(made.files.values()) == ["one", "two"]
    (again,) = resolved(made.text, made.files)
    assert again.files == texts


@pytest.mark.parametrize("name", STRATEGIES)
def test_a_rollout_is_one_again(name):
    """With so many devices as it had names for, where it has waves."""
    waves = (Wave(nodes=("n1", "n2")), Wave(share=2500), Wave(share=10_000))
    rollout = Rollout(strategy=name, waves=waves, max_unavailable=Limit(share=2500))
    made = export.export_manifest(builders.deployment("shop", rollout=rollout))
    is_limited = STRATEGIES[name].is_limited
    assert ('waves = ["2", "25%", "100%"]' in made.text) == is_limited
    assert ('max_unavailable = "25%"' in made.text) == is_limited
    assert manifest.parse(made.text).rollout is not None


def test_a_text_of_before_labels_stays_as_it_was():
    """What looked like one was none."""
    old = builders.workload("web", env={"A": "@{x}"})
    made = export.export_manifest(builders.deployment("shop", workloads=(old,)))
    (again,) = resolved(made.text)
    assert substitution.substitute_workload(again, {"node": "n1"}).env == {"A": "@{x}"}


@pytest.mark.parametrize("failover", ["available", "strict", "none"])
def test_one_in_each_site_keeps_its_failover(failover):
    """Elsewhere `every` leaves no choice."""
    asked = builders.workload("web", every="site", failover=failover)
    made = export.export_manifest(builders.deployment("shop", workloads=(asked,)))
    (again,) = resolved(made.text)
    assert again == asked


def test_what_shares_a_device_still_does():
    """It stands at the top of the file."""
    made = export.export_manifest(builders.deployment("shop", together=True))
    assert manifest.parse(made.text).together


@pytest.mark.parametrize(("run", "hosts"), [(POSTED, []), (POSTED_BEFORE, [8095])])
def test_a_function_stays_as_open_as_it_is(run, hosts):
    """One that was signed with a port of its device gets `ports` for it."""
    workload = builders.workload("hook", run=run)
    made = export.export_manifest(builders.deployment("shop", workloads=(workload,)))
    (again,) = resolved(made.text)
    assert (again.run, [each.host for each in again.ports]) == (POSTED, hosts)
