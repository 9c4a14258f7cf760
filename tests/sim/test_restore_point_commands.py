"""Which commands take a restore point of a deployment that has a run-once job."""

from tests.sim import commands
from tests.sim.commands import REPLICATED, SERVICE, deploy, run

world = commands.world


def revisions_with_points(world) -> set[int]:
    storages = (each.storage for each in world.run_for(30).nodes.values())
    return {each.point.revision for storage in storages for each in storage.points.values()}


def test_only_a_revision_that_runs_the_job_again_takes_a_restore_point(world):
    job = {"image": SERVICE["image"], "run": {}}
    workloads = {"db": REPLICATED, "migrate": job, "web": SERVICE}
    assert deploy(world, workloads) == 0
    before = revisions_with_points(world)
    assert run(world, "scale shop/web 2") == 0
    assert revisions_with_points(world) == before
    primary = next(e.node for e in world.container_runs if e.workload.name == "db")
    assert run(world, f"move shop/db --to {'n2' if primary == 'n3' else 'n3'}") == 0
    assert revisions_with_points(world) <= before
    assert deploy(world, workloads | {"migrate": job | {"env": {"STEP": "2"}}}) == 0
    assert 3 in revisions_with_points(world)
