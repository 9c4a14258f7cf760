"""What a place means, and what it waits for."""

from msgspec import structs

from edge.model import Run
from node.desired import desired_replicas
from node.desired.desired_replicas import load_revisions
from node.rollout.limits import DeviceStatus
from tests.support import builders as a
from tests.support.builders import deployment
from tests.support.stateful import DATA

SENSOR = a.deployment(
    "sensor", workloads=(a.workload("reader", replicas=1, secrets={"token": "/run/s/token"}),)
)
PLACE = a.place("sensor/reader.1")


def test_a_place_becomes_the_workload_it_names():
    """Slot, revision and workload come together."""
    (found,) = desired_replicas.build_replicas(
        [a.place("web/web.1")], {("web", 1): a.deployment()}, {}
    )
    assert (found.slot, found.version, found.waits_for) == ("web/web.1", 1, "")
    assert found.workload.name == "web"


def test_a_missing_secret_is_waited_for():
    """Nothing starts half configured."""
    (found,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {})
    assert found.waits_for == "waiting for secret sensor/token"


def test_a_rotated_secret_shows_in_the_digest():
    """Another version is another digest, so that the vault is refilled."""
    (one,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {"sensor/token": 1})
    (two,) = desired_replicas.build_replicas([PLACE], {("sensor", 1): SENSOR}, {"sensor/token": 2})
    assert one.secrets != two.secrets
    assert not one.waits_for


def test_a_revision_that_is_not_kept_is_left_out():
    """No signed workload, no replica."""
    assert (
        desired_replicas.build_replicas([a.place("web/web.1", 2)], {("web", 1): SENSOR}, {}) == ()
    )


def test_a_rollout_decides_what_starts_first_and_what_has_proved_itself():
    """A deployment without one stops first, as it always did."""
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


def test_the_newest_what_runs_and_the_way_back_are_at_hand():
    """And nothing is asked for twice."""
    asked = []

    def read(*key):
        asked.append(key)
        return DISK.get(key)

    found = load_revisions({"web": THREE}, [("web", 1), ("gone", 7)], {}, read)
    assert found == {("web", 3): THREE, **DISK}
    assert asked == [("web", 1), ("gone", 7), ("web", 2)]


def test_what_is_held_is_not_read_again_and_what_is_not_used_goes():
    """The newest names version 2, nobody names version 1."""
    held = {("web", 2): TWO, ("web", 1): ONE}
    found = load_revisions({"web": THREE}, (), held, lambda *_: None)
    assert found == {("web", 3): THREE, ("web", 2): TWO}


def test_texts_have_the_values_of_this_device():
    """One whose label was lost waits: what runs has the value, and is let be."""
    workload = a.workload("web", env={"A": "@{table} @{site}"}, values=("site", "table"))
    held = {("web", 1): deployment(workloads=(workload,))}
    (replica,) = desired_replicas.build_replicas([a.place("web/web.1", 1)], held, {})
    standing = DeviceStatus(name="n1", site="lab", labels={"table": "12"})
    (found,) = desired_replicas.substitute_labels([replica], standing)
    assert (found.workload.env, found.waits_for) == ({"A": "12 lab"}, "")
    (found,) = desired_replicas.substitute_labels([replica], structs.replace(standing, labels={}))
    assert "label table is missing" in found.waits_for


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
