"""What others say of a version: newest words count, a bad one for ever."""

from node.rollout import health_reports
from node.rollout.health_reports import HealthProofs
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
STAGED = {"web": a.deployment(version=2, rollout=a.rollout(), fallback=1)}
GOOD = a.report(N1, replicas=(a.status("web/web.1", 2, proved=True),))
BAD = a.report(N1, 2, failures=(a.model.Failure(slot="web/web.1", deployment="web", version=2),))


def test_what_a_device_proved_is_remembered():
    """Once; the same word again is no news."""
    known = HealthProofs()
    assert known.add_reports([GOOD], STAGED)
    assert not known.add_reports([GOOD], STAGED)
    assert [each.node for each in known.results_for("web", 2)] == ["n1"]
    assert not known.has_failed("web", 2)


def test_a_bad_word_is_not_undone_by_an_older_one():
    """A hub may show any report it ever had."""
    known = HealthProofs()
    assert known.add_reports([GOOD, BAD], STAGED)
    assert not known.add_reports([GOOD], STAGED)
    assert known.has_failed("web", 2)


def test_a_report_that_says_nothing_of_it_is_none():
    """Healthy is not proved."""
    healthy = a.report(N1, replicas=(a.status("web/web.1", 2),))
    assert not HealthProofs().add_reports([healthy], STAGED)


def test_only_the_newest_version_of_a_rollout_is_asked_about():
    """What was said of the one before is forgotten with it."""
    known = HealthProofs()
    known.add_reports([GOOD], STAGED)
    known.add_reports([], {"web": a.deployment(version=3, rollout=a.rollout(), fallback=2)})
    assert not known.results
    assert not known.add_reports([GOOD], {"web": a.deployment(version=2)})


def test_memory_is_bounded():
    """Whatever a hub sends."""
    known = HealthProofs()
    many = [a.report(a.Device(f"n{each}"), replicas=GOOD.replicas) for each in range(60)]
    assert known.add_reports(many, STAGED)
    assert len(known.results_for("web", 2)) == health_reports.DEVICES_MAX
    names = [f"d{each}" for each in range(100)]
    works = {name: a.deployment(name, 2, rollout=a.rollout(), fallback=1) for name in names}
    slots = tuple(a.status(f"{name}/{name}.1", 2, proved=True) for name in names)
    assert known.add_reports([a.report(N2, replicas=slots)], works)
    assert len(known.results) == health_reports.DEPLOYMENTS_MAX
