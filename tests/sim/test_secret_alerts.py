"""The hub raises an alert for each secret that `edgectl doctor` reports as an error."""

from pathlib import Path
from unittest.mock import patch

import pytest

from edge.api.hub import HubStorage
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.async_loop import SimAsyncLoop
from hub.alerts import loop
from tests.sim import commands
from tests.sim.commands import AVAILABLE, REPLICATED, SERVICE, deploy, last_output, run

world = commands.world
SECRET = {"secrets": {"token": "/token"}}
SHAPES = {
    "numbered": SERVICE | AVAILABLE,
    "per site": SERVICE | AVAILABLE | {"every": "site"},
    "replicated": REPLICATED | AVAILABLE,
}


def has_error_and_alert(world, evaluator) -> tuple[bool, bool]:
    tasks = SimAsyncLoop(world.kernel)
    with patch.object(loop, "read_storage_status", lambda *_: HubStorage()):  # it has no disk
        for _ in range(8):
            tasks.spawn(evaluator.evaluate)
            world.run_for(61)
    run(world, "doctor")
    lines = last_output(world).splitlines()
    has_error = any(line.split()[:2] == ["✗", "secrets"] for line in lines)
    return has_error, any(each.kind == "secret-unsealed" for each in evaluator.published.open)


@pytest.mark.long
@pytest.mark.parametrize("workload", SHAPES.values(), ids=SHAPES)
def test_a_standby_that_lacks_a_secret_raises_an_alert_until_it_is_synced(world, workload):
    Path("value").write_text("hunter2")
    assert run(world, "secret set shop/token --from-file value --yes") == ExitCode.OK
    assert deploy(world, {"db": workload | SECRET | {"takers": 1}}) == ExitCode.OK
    evaluator = loop.AlertEvaluator(writer=world.hub.writer)
    assert has_error_and_alert(world, evaluator) == (False, False)

    view = world.hub.state.view(world.hub.now)
    holders = {name for name, each in view.statuses.items() if each.device in view.sealed}
    (standby,) = holders - set(view.placement.places.values())
    assert run(world, f"node revoke {standby} --yes") == ExitCode.OK
    assert has_error_and_alert(world, evaluator) == (True, True)

    assert run(world, "secret sync --yes") == ExitCode.OK
    assert has_error_and_alert(world, evaluator) == (False, False)
