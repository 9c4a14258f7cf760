"""Building the desired replicas from slots and revisions."""

from msgspec import structs

from edge.model import Run
from node.desired import desired_replicas
from node.desired.desired_replicas import load_revisions
from node.rollout.limits import LocalDevice
from tests.support import builders as a
from tests.support.builders import deployment
from tests.support.stateful import DATA

SENSOR = a.deployment(
    "sensor", workloads=(a.workload("reader", replicas=1, secrets={"token": "/run/s/token"}),)
)
PLACE = a.place("sensor/reader.1")


def test_slot_gets_its_workload():
    (actual,) = desired_replicas.build_replicas(
        [a.place("web/web.1")], {("web", 1): a.deployment()}, {}
    )
    assert (actual.slot, actual.version, actual.waits_for) == ("web/web.1", 1, "")
    assert actual.workload.name == "web"


def test_replica_waits_for_a_missing_secret():
    (actual,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {})
    assert actual.waits_for == "waiting for secret sensor/token"


def test_rotated_secret_changes_the_digest():
    (one,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {"sensor/token": 1})
    (two,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {"sensor/token": 2})
    assert one.secrets != two.secrets
    assert not one.waits_for


def test_slot_without_a_stored_revision_is_omitted():
    assert (
        desired_replicas.build_replicas([a.place("web/web.1", 2)], {("web", 1): SENSOR}, {}) == ()
    )


def test_rollout_sets_start_first_and_baked_flags():
    staged = a.deployment(version=2, rollout=a.rollout())
    places = (a.place("web/web.1", 2), a.place("web/web.2", 2))
    revisions = {("web", 2): staged}
    first, second = desired_replicas.build_replicas(places, revisions, {}, {"web/web.1": 2})
    assert (first.starts_first, first.has_baked) == (True, True)
    assert (second.starts_first, second.has_baked) == (True, False)
    plain = {("web", 2): a.deployment(version=2)}
    (third,) = desired_replicas.build_replicas(places[:1], plain, {}, {"web/web.1": 1})
    assert (third.starts_first, third.has_baked) == (False, False)


THREE = deployment(version=3, fallback=2)
TWO, ONE = (structs.replace(THREE, version=each, fallback=0) for each in (2, 1))
DISK = {("web", 2): TWO, ("web", 1): ONE}


def test_loads_newest_used_and_rollback_revisions_once():
    asked = []

    def read(*key):
        asked.append(key)
        return DISK.get(key)

    actual = load_revisions({"web": THREE}, [("web", 1), ("gone", 7)], {}, read)
    assert actual == {("web", 3): THREE, **DISK}
    assert asked == [("web", 1), ("gone", 7), ("web", 2)]


def test_reuses_cached_revisions_and_drops_unused_ones():
    stored = {("web", 2): TWO, ("web", 1): ONE}
    actual = load_revisions({"web": THREE}, (), stored, lambda *_: None)
    assert actual == {("web", 3): THREE, ("web", 2): TWO}


def test_substitutes_labels_and_waits_for_a_missing_one():
    workload = a.workload("web", env={"A": "@{table} @{site}"}, values=("site", "table"))
    stored = {("web", 1): deployment(workloads=(workload,))}
    places = [a.place("web/web.1", 1)]
    status = LocalDevice(name="n1", site="lab", labels={"table": "12"})
    (actual,) = desired_replicas.build_replicas(places, stored, {}, device=status)
    assert (actual.workload.env, actual.waits_for) == ({"A": "12 lab"}, "")
    status = structs.replace(status, labels={})
    (actual,) = desired_replicas.build_replicas(places, stored, {}, device=status)
    assert "label table is missing" in actual.waits_for


def test_a_one_time_job_that_fills_a_volume_is_not_done_by_another_device():
    jobs = (
        a.workload("download", run=Run()),
        a.workload("nightly", run=Run(at="0 2 * * *"), volumes=DATA),
        a.workload("notify", run=Run()),
        a.workload("unpack", run=Run(), needs=("download",), volumes=DATA),
    )
    places = [a.place(f"seed/{job.name}.1", ended=1) for job in jobs]
    revisions = {("seed", 1): a.deployment("seed", workloads=jobs)}
    slots = [place.slot for place in places]
    informed = desired_replicas.with_job_progress(
        desired_replicas.build_replicas(places, revisions, {}),
        dict.fromkeys(slots, 1),
        dict.fromkeys(slots, "done"),
    )
    again = [e.workload.name for e in informed if (e.ended, e.note) == (0, "")]
    assert again == ["download", "unpack"]
