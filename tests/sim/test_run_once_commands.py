"""What `restart`, `secret set` and `rollout undo` do and report if a deployment has jobs."""

import re
from pathlib import Path

import pytest

from edge.names import Slot
from edge.tools.ctl.actions import replicas
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.device import runtime
from tests.sim import commands
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, deploy, run
from tests.sim.sites import output_of, submit

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
JOB = {"image": SERVICE["image"], "run": {}}
WEB = SERVICE | {"needs": ["render"]}
USES_TOKEN = {"secrets": {"token": "$TOKEN"}}
SET_SECRET = "secret set shop/token --from-file value --yes --timeout 60s"


@pytest.fixture
def restarted(monkeypatch) -> list[str]:
    """The workloads that were asked to restart; simulated devices take no remote calls."""
    names: list[str] = []
    monkeypatch.setattr(replicas, "submit_restart", lambda _, row, **__: names.append(row.workload))
    return names


def advised_commands(output: str) -> list[str]:
    return re.findall(r"`edgectl ((?:run|restart) .*?)`", output)


def run_job(world, name: str) -> None:
    """Do on the device what `edgectl run` does."""
    node = world.nodes[world.container_runs[0].node]
    node.daemon.reconciler.core.runs.trigger_job_run(Slot(f"shop/{name}.1"))
    world.run_for(60)


def test_restart_skips_jobs_and_refuses_one_that_is_not_running(world, restarted) -> None:
    workloads = {"render": JOB, "report": JOB | {"run": {"at": "0 2 * * *"}}, "web": WEB}
    assert deploy(world, workloads, together=True) == ExitCode.OK
    for target in ("shop", "--site a"):
        assert "shop/render, shop/report" in output_of(world, f"restart {target}")
    for job in ("shop/render", "shop/render.1", "shop/report"):
        assert run(world, f"restart {job}") == ExitCode.FAILURE
    assert restarted == ["web", "web"]


def test_restart_includes_a_job_that_is_a_daemon(world, restarted, monkeypatch) -> None:
    monkeypatch.setattr(runtime, "JOB_DURATION_SECONDS", (900.0, 900.0))
    daemon = JOB | {"run": {"retries": 3, "timeout": "none"}}
    deploy(world, {"daemon": daemon, "migrate": JOB | {"run": {"retries": 3}}, "web": SERVICE})
    assert run(world, "restart shop --parallel 1") == ExitCode.OK
    assert run(world, "restart shop/migrate") == ExitCode.OK
    assert run(world, "restart shop --recreate") == ExitCode.OK
    assert restarted == ["daemon", "web", "migrate", "web"]


@pytest.mark.parametrize("first", ["render", "fetch"])
def test_a_new_secret_value_comes_with_the_commands_that_repeat_its_job(world, first) -> None:
    workloads = {
        "fetch": JOB,
        "render": JOB | USES_TOKEN | ({"needs": ["fetch"]} if first == "fetch" else {}),
        "report": JOB | USES_TOKEN | {"run": {"at": "0 2 * * *"}},
        "web": WEB,
    }
    Path("value").write_text("secret")
    assert deploy(world, workloads, together=True) != ExitCode.OK
    assert not advised_commands(output_of(world, SET_SECRET))  # the job has waited for the value
    world.run_for(60)
    assert run(world, SET_SECRET) == ExitCode.OK
    output = output_of(world, SET_SECRET)
    assert "shop/render" in output
    assert advised_commands(output) == [f"run shop/{first}", "restart shop/web"]
    run_job(world, first)
    assert sum(each.slot == "shop/render.1" for each in world.container_runs) == 2


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True, ids=[""])
def test_the_commands_cover_only_the_sites_whose_value_has_changed(world) -> None:
    Path("value").write_text("secret")
    assert run(world, "secret generate shop/token --site *") == ExitCode.OK
    every = {"every": "site"}
    workloads = {"render": JOB | USES_TOKEN | every, "web": WEB | every}
    assert deploy(world, workloads, secret={"token": {"per": "site"}}) == ExitCode.OK
    for sites, expected in (
        ("b", ["run shop/render~b", "restart shop/web~b"]),
        ("*", ["run shop/render --all", "restart shop/web"]),
    ):
        assert advised_commands(output_of(world, f"{SET_SECRET} --site {sites}")) == expected


def test_a_compose_file_that_changes_only_a_secret_names_its_job(world) -> None:
    service = f"{{image: {JOB['image']}, restart: 'no', secrets: [token]}}"
    text = f"name: shop\nservices: {{render: {service}}}\nsecrets: {{token: {{file: value}}}}\n"
    Path("compose.yaml").write_text(text)
    for value, expected in (("old", []), ("new", ["run shop/render"])):
        Path("value").write_text(value)
        output = output_of(world, "deploy compose.yaml --yes --timeout 60s")
        assert advised_commands(output) == expected


def test_undo_after_a_rollback_repeats_no_job_and_announces_none(world) -> None:
    settings = {"together": True, "rollout": ROLLOUT}
    assert deploy(world, {"render": JOB, "web": WEB}, **settings) == ExitCode.OK
    assert deploy(world, {"render": JOB, "web": WEB | CRASH}, **settings) != ExitCode.OK
    output = output_of(world, "rollout undo shop --yes --timeout 60s")
    assert "running revision 1" in output
    assert "render" not in output
    assert [each.version for each in world.run_for(30).container_runs if each.attempt] == [1, 2]


@pytest.mark.parametrize("job", ["fetch", "render"])
def test_only_a_manual_run_repeats_a_job_after_a_rollback(world, job) -> None:
    def render_revisions() -> list[int]:
        return [each.version for each in world.container_runs if each.slot == "shop/render.1"]

    workloads = {"fetch": JOB, "render": JOB | {"needs": ["fetch"]}, "web": WEB}
    settings = {"together": True, "rollout": ROLLOUT}
    assert deploy(world, workloads, **settings) == ExitCode.OK
    assert deploy(world, workloads | {"web": WEB | CRASH}, **settings) != ExitCode.OK
    world.run_for(60)
    assert render_revisions() == [1, 2]
    run_job(world, job)
    assert render_revisions() == [1, 2, 1]


@pytest.mark.parametrize("failover", ["none", "available", "strict"])
@pytest.mark.parametrize("moved_in", [1, 2], ids=["before the update", "after the update"])
def test_a_rollback_repeats_no_job_that_has_moved(world, failover, moved_in) -> None:
    def job_starts() -> list[tuple[str, int]]:
        return [(e.workload.name, e.version) for e in world.container_runs if e.attempt]

    job = JOB | {"failover": failover}
    jobs = {"migrate": job, "index": job | {"needs": ["migrate"]}}
    for revision, bake_time in ((1, "3s"), (2, "5m")):
        web = SERVICE | {"env": {"BUILD": str(revision)}, "failover": failover}
        submit(world, jobs | {"web": web}, together=True, rollout={"healthy_for": bake_time})
        world.run_for(60)
        if revision == moved_in:
            owner = world.container_runs[-1].node
            assert run(world, f"node drain {owner}") == ExitCode.OK
            world.run_for(60)
            assert world.container_runs[-1].node != owner
    before = job_starts()
    assert before == [("migrate", 1), ("index", 1), ("migrate", 2), ("index", 2)]
    assert run(world, "rollout abort shop") == ExitCode.OK
    world.run_for(120)
    assert job_starts() == before
    assert [each.version for each in world.container_runs if each.is_running] == [1]
    assert "3/3 replicas healthy" in output_of(world, "status")
