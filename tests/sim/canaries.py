"""Starts canary rollouts in a simulated fleet, and reads their progress."""

from msgspec.structs import replace

from edge import documents
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import fleet as sim_fleet
from tests.sim.combined import diagnosis
from tests.sim.commands import ROLLOUT, SERVICE, deploy, run
from tests.sim.sites import newest
from tests.support import deploy_keys

EVERYWHERE = SERVICE | {"every": "*"}
NEW = {"image": "registry.example/app:2"}
CANARY = ROLLOUT | {"strategy": "canary", "progress_deadline": "40s"}
PARALLEL = CANARY | {"max_unavailable": "100%"}


def replicas():
    with open_fleet(None) as fleet:
        return fleet.hub.replicas()


def alerts() -> set[str]:
    return {each.kind.alert for each in diagnosis.current_problems() if each.kind.alert}


def canary_of(world):
    return world.nodes[newest(world).rollout.waves[0].nodes[0]]


def running(world, workload: str) -> list[int]:
    alive = (each for each in world.container_runs if each.is_running)
    return sorted(each.version for each in alive if each.workload.name == workload)


def add_deploy_key(world) -> None:
    now = world.hub.now
    keys = deploy_keys.key_list(expires_at=now + deploy_keys.LIFETIME)
    keys = replace(keys, fleet=sim_fleet.FLEET_NAME, issued_at=now, keys=keys.keys[:1])
    assert not world.hub.submit(documents.sign(keys, sim_fleet.signing_key("root")))


def deploy_with_key(world, web, **settings) -> None:
    add_deploy_key(world)
    workloads = {"web": web | {"deploy_keys": ["ci"]}}
    assert deploy(world, workloads, rollout=PARALLEL | settings) == ExitCode.OK


def release(world, **fields) -> int:
    """Sign the next revision with a deploy key, and return the result of its rollout."""
    before = world.hub.state.ledger.signed_deployments["shop"]
    image = deploy_keys.image("app", "2", reference=before.workloads[0].image.reference)
    image = replace(image, platforms=sim_fleet.fake_image(NEW["image"]).platforms)
    parent = world.hub.state.ledger.heads[before.stream].digest
    revision = deploy_keys.release(before, images={"web": image}, parent=parent)
    revision = replace(revision, **fields)
    assert not world.hub.submit(documents.sign(revision, deploy_keys.CI))
    return run(world, "rollout watch shop --timeout 60s")
