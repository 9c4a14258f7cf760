"""Scripts repeat a run, shrink to what a failure needs, and keep past faults from returning."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.sim.combined import layouts, minimiser, scenario, script, seeds
from tests.sim.combined.convergence import Cause
from tests.sim.combined.failures import UNDOCUMENTED, Allowance, Limit, Rule, rule_of
from tests.sim.combined.script import Command, Fault, Script
from tests.sim.enumeration.cases import FLEET
from tests.sim.enumeration.transitions import DATABASE, OLD, ROLLING, STRICT, WEB, deploy

pytestmark = pytest.mark.timeout(600)
ROOT = Path(__file__).parents[2]
UNEXPLAINED_SCRIPTS = 86
"""The scripts from before `why` and `expect`. This number only goes down."""


def test_each_exemption_names_a_section_of_the_manual() -> None:
    exemptions = (*Limit, *Cause, *Allowance)
    assert len({each.name for each in exemptions}) == len(exemptions)
    undocumented = {each for each in exemptions if each.endswith(UNDOCUMENTED)}
    assert len(undocumented) <= 9, "a new exemption needs a sentence of the manual"
    for exemption in set(exemptions) - undocumented:
        page, anchor = re.search(r"\((\S+\.md)#?(\S*)\)$", exemption).groups()
        headings = re.findall(r"^#+ (.*)", (ROOT / "docs" / page).read_text(), re.MULTILINE)
        anchors = {each.lower().replace(",", "").replace(" ", "-") for each in headings}
        assert anchor in {"", *anchors}, exemption


def test_new_scripts_state_their_purpose_and_events() -> None:
    paths = [*script.STORED_SCRIPTS.glob("*.jsonl"), *script.UNFIXED_SCRIPTS.glob("*.jsonl")]
    scripts = {path.stem: script.load(path) for path in paths}
    unexplained = [name for name, each in scripts.items() if not (each.why and each.expect)]
    assert not [name for name in unexplained if layouts.has_layout_edit(scripts[name])]
    assert len(unexplained) <= UNEXPLAINED_SCRIPTS, "a new script needs `why` and `expect`"
    assert len(unexplained) == UNEXPLAINED_SCRIPTS, "lower the number"


@pytest.mark.long
@pytest.mark.parametrize(
    ("expect", "missed"),
    [
        (("signed shop revision 1", "n1 started shop/db.1 revision 1"), ""),
        (("started shop/db.1", "last power cut", "n1 kill", "takeover shop/db.1"), ""),
        (("started shop/db.1", "signed shop"), "signed shop"),
        (("signed shop", "signed shop"), "signed shop"),
        (("n2 started shop/db.1",), "n2 started shop/db.1"),
        (("started shop/db",), "started shop/db"),
        (("n1 kill",), "n1 kill"),
    ],
)
def test_script_fails_unless_its_events_occur_in_order(expect, missed: str) -> None:
    steps = (deploy(db=OLD | STRICT),)
    played = replace(FLEET, steps=steps, expect=expect, ends_with_power_cut=True)
    problems = scenario.play(played).problems
    assert len(problems) == bool(missed)
    assert all(each.startswith(f"{Rule.MISSED_EVENT}: no `{missed}`") for each in problems)


def test_minimiser_keeps_only_what_the_failure_needs() -> None:
    cut = Fault(at=9.0, kind="kill", node="n1")

    def fails(candidate: Script) -> bool:
        tables = (e.manifest["workload"] for e in candidate.steps if isinstance(e, Command))
        return cut in candidate.steps and any("failover" in e.get("db", ()) for e in tables)

    steps = (deploy(ROLLING, db=DATABASE, web=WEB), Fault(kind="wipe"), cut, deploy(db=OLD))
    shortest = minimiser.minimise(replace(FLEET, steps=steps), fails, minimiser.MAX_REPLAYS)
    assert shortest.steps == (deploy(db=OLD | STRICT), cut)


@pytest.mark.long
@pytest.mark.parametrize("play", [seeds.play, seeds.play_layout_edits])
def test_saved_script_repeats_its_seed(tmp_path, play) -> None:
    drawn = play(8000001)
    script.save(drawn.script, tmp_path / "script.jsonl")
    assert scenario.play(script.load(tmp_path / "script.jsonl")).lines == drawn.lines


@pytest.mark.long
def test_enumeration_resumes_from_its_results(tmp_path) -> None:
    results = tmp_path / "results.jsonl"
    command = [sys.executable, "-m", "tests.sim.enumeration", "--results", results]
    for steps, total in (("0", 1), ("[01]", 2)):
        subprocess.run([*command, f"stop/power-owner/{steps}"], cwd=ROOT, check=True)
        assert len(results.read_bytes().splitlines()) == total


@pytest.mark.long
@pytest.mark.parametrize("name", script.stored_names())
def test_stored_script_passes(name: str) -> None:
    assert not scenario.play(script.load_stored(name)).problems


@pytest.mark.long
def test_unfixed_scripts_still_fail() -> None:
    """Once its known issue is fixed, move a script to scripts/. The folder may be absent."""
    paths = sorted(script.UNFIXED_SCRIPTS.glob("*.jsonl"))
    for path in paths:
        rules = set(map(rule_of, scenario.play(script.load(path)).problems))
        assert rules, path.stem
        assert Rule.MISSED_EVENT not in rules, path.stem


@pytest.mark.long
@pytest.mark.parametrize(
    "name", ["group-fails-over-during-migration", "half-renamed-group-fails-over-without-hub"]
)
def test_standby_finishes_the_update_of_a_group_without_the_hub(name: str) -> None:
    stored = script.load_stored(name)
    *commands, split = stored.steps
    with scenario.started(replace(stored, steps=(*commands, replace(split, seconds=90)))) as run:
        run.simulation.run_for(70)
        moved = (e for e in run.facts.runs("shop") if e.node in {"n2", "n3"} and not e.attempt)
        assert [each.started_in for each in moved] == [2, 2, 2]


@pytest.mark.long
def test_site_serves_again_if_the_dependency_of_a_job_fails_after_a_start() -> None:
    with scenario.started(script.load_stored("dependency-of-job-fails-after-start")) as run:
        run.simulation.run_for(30)
        assert [each.started_in for each in run.facts.running()] == [1, 1, 1]


@pytest.mark.long
def test_drain_succeeds_if_it_sends_back_data_that_has_just_arrived() -> None:
    with scenario.started(script.load_stored("drain-reverses-a-move")) as run:
        run.simulation.run_for(40)
        assert run.operator.processes[-1].exit_code == 0


@pytest.mark.long
def test_leave_data_cancels_the_return_of_a_failed_move() -> None:
    with scenario.started(script.load_stored("leave-data-while-data-returns")) as run:
        last = list(run.facts.runs("shop"))[-1]
        assert (last.node, last.term) == ("n2", 2)


@pytest.mark.long
@pytest.mark.parametrize(
    "name",
    ["reused-name-falls-back-to-revision-with-volume", "deploy-ends-the-stop-of-a-dependant"],
)
def test_replica_does_not_alternate_between_two_revisions(name: str) -> None:
    with scenario.started(script.load_stored(name)) as run:
        kernel = run.simulation.run_for(2).kernel
        before = kernel.events
        run.simulation.run_for(scenario.CHECK_INTERVAL)
        assert kernel.events - before < scenario.MAX_EVENTS_PER_CHECK / 4
