"""The laws themselves: what they find, and what they let pass."""

from dataclasses import replace
from typing import Any

from edge.model import Run
from edge.sim import fleet
from edge.sim.device.runtime import ContainerRun
from edge.sim.results import invariants
from edge.sim.results.invariants import FENCED_SECONDS
from edge.sim.scenario.generators import fake_workload
from node.containers.replica import JobAttempt

SLOT = "rec/rec.1"


def run(node: str, term: int, began_at: float, ended_at: float | None) -> ContainerRun:
    """One run of a strict replica."""
    return ContainerRun(
        slot=SLOT,
        node=node,
        term=term,
        version=1,
        is_strict=True,
        began_at=began_at,
        ended_at=ended_at,
    )


def strict(record: list[ContainerRun], now: float = 100.0) -> list[str]:
    """What the law of leases says of it."""
    return [str(each) for each in invariants.find_split_brain(record, now)]


def test_two_strict_copies_at_once_are_found() -> None:
    """Even for a tenth of a second."""
    (found,) = strict([run("n1", 1, 0.0, 10.1), run("n2", 2, 10.0, None)])
    who = "strict rec/rec.1 ran on n1 (term 1) and on n2 (term 2)"
    assert found == f"{who} for 0.100 s from 10.000 s"


def test_one_after_the_other_is_no_overlap() -> None:
    """That is a takeover."""
    assert strict([run("n1", 1, 0.0, 10.0), run("n2", 2, 10.0, None)]) == []


def test_copy_on_a_sleeping_machine_does_not_run() -> None:
    """Nobody executes it; it is behind the fence until the guard looked."""
    slept = run("n1", 1, 0.0, 50.3)
    slept.sleeps.append((5.0, 50.0))
    assert strict([slept, run("n2", 2, 20.0, None)]) == []


def test_fence_holds_only_until_the_guards_next_look() -> None:
    """A guard that came too late is found."""
    slept = run("n1", 1, 0.0, 50.0 + FENCED_SECONDS + 1.0)
    slept.sleeps.append((5.0, 50.0))
    assert strict([slept, run("n2", 2, 20.0, None)]) != []


def job(attempt: int, code: int | None, node: str = "n1") -> ContainerRun:
    """One attempt of a job that has ended."""
    return ContainerRun(
        slot="night/clean.1",
        node=node,
        term=1,
        version=1,
        is_strict=False,
        began_at=10.0 * attempt,
        ended_at=10.0 * attempt + 1,
        attempt=JobAttempt(run="night/clean@r1", number=attempt),
        exit_code=code,
    )


def repeated(*record: ContainerRun, failover: str = "none") -> list[str]:
    """What the law of runs says of a job with one retry."""
    clean = fake_workload("clean", failover, 1, run=Run(retries=1))
    document, _ = fleet.signed_deployment("night", (clean,))
    return invariants.find_repeated_jobs(record, {("night", 1): document})


def test_a_run_is_tried_as_often_as_was_signed() -> None:
    """One retry is two starts, wherever they were."""
    assert repeated(job(1, 1), job(2, None)) == []
    (found,) = repeated(job(1, 1), job(2, None), job(3, 0, "n2"))
    assert found.startswith("night/clean@r1 was started 3 times")


def test_a_run_that_is_done_is_not_repeated() -> None:
    """Only a neighbour that could not know may do that."""
    assert repeated(job(1, 0), job(2, 0)) != []
    assert repeated(job(1, 0), job(2, 0, "n2"), failover="strict") == []


def test_a_neighbour_may_begin_an_available_run_anew() -> None:
    """Each device for itself keeps to the retries."""
    both = (job(1, 1), job(2, 1), job(1, 1, "n2"), job(2, 1, "n2"))
    assert repeated(*both, failover="available") == []
    assert repeated(*both, job(3, 1, "n2"), failover="available") != []


def test_a_step_before_its_turn_is_found() -> None:
    """What it needs has failed, is still at work, or was done on another device."""
    clean = fake_workload("clean", "none", 1, run=Run())
    send = fake_workload("send", "none", 1, run=Run(), needs=("clean",))
    signed = {("night", 1): fleet.signed_deployment("night", (clean, send))[0]}
    attempt = JobAttempt(run="night/send@r1", number=1)
    step = replace(job(2, 0), slot="night/send.1", attempt=attempt)
    assert invariants.find_early_steps([job(1, 0), step], signed) == []
    for before in (job(1, 1), replace(job(1, 0), ended_at=25.0), job(1, 0, "n2")):
        assert invariants.find_early_steps([before, step], signed)


def test_a_job_that_never_began_is_found() -> None:
    """At the end of a world everything had its chance."""
    jobs = ("night/clean.1", "night/count.1")
    assert invariants.find_unstarted_jobs([job(1, 1)], jobs) == ["night/count.1 never began"]


def test_what_nobody_signed_is_found() -> None:
    """Another version, and a replica too many."""
    document, _ = fleet.signed_deployment("rec", (fake_workload("rec", "strict", 1),))
    signed = {("rec", 1): document}
    fine: dict[str, Any] = {"node": "n1", "term": 1, "is_strict": True, "began_at": 0.0}
    record = [
        ContainerRun(slot=SLOT, version=1, **fine),
        ContainerRun(slot=SLOT, version=2, **fine),
        ContainerRun(slot="rec/rec.2", version=1, **fine),
    ]
    assert len(invariants.find_unsigned_runs(record, signed, {"n1": "a"})) == 2


def test_what_ran_at_another_site_is_found() -> None:
    """It belongs to its own."""
    broker = fake_workload("broker", "available", every="site")
    document, _ = fleet.signed_deployment("iot", (broker,))
    ran: dict[str, Any] = {"version": 1, "term": 1, "is_strict": False}
    record = [
        ContainerRun(slot=f"iot/broker~{site}", node="n1", began_at=0.0, **ran)
        for site in ("a", "b")
    ]
    (found,) = invariants.find_unsigned_runs(record, {("iot", 1): document}, {"n1": "a"})
    assert "iot/broker~b" in found


def test_what_is_not_on_one_device_is_found() -> None:
    """Though each of them runs once."""
    ran: dict[str, Any] = {"version": 1, "term": 1, "is_strict": False}
    record = [
        ContainerRun(slot=f"shop/{name}.1", node=node, began_at=0.0, **ran)
        for name, node in (("db", "n1"), ("web", "n2"))
    ]
    assert invariants.find_split_groups(record, {"shop"}) == [
        "shop (.) is on n1, n2, not on one device"
    ]
    assert invariants.find_split_groups(record, set()) == []


def test_replica_that_runs_twice_or_nowhere_at_the_end_is_found() -> None:
    """Whatever happened before."""
    both = [run("n1", 1, 0.0, None), run("n2", 2, 5.0, None)]
    assert invariants.find_wrong_copy_counts(both, [SLOT], is_down=frozenset()) != []
    assert invariants.find_wrong_copy_counts(both, [SLOT], is_down=frozenset({"n1"})) == []
    assert invariants.find_wrong_copy_counts([], [SLOT], is_down=frozenset()) != []
