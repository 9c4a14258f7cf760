"""A deploy that repairs the ``backup`` table reaches a site that waits because of that table."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.device import restic
from node.backup.failures import BackupError
from tests.sim import commands
from tests.sim.canaries import NEW
from tests.sim.commands import SERVICE, deploy, last_output, run
from tests.sim.sites import output_of

pytestmark = pytest.mark.long
world = commands.world
ROLLOUT = {"waves_by": "site", "waves": ["site=a", "100%"], "healthy_for": "3s"}


def shop(path: str, edit: dict) -> dict:
    backup = {
        "repository": f"rest:https://backup.example/@{{site}}/{path}",
        "password_secret": "key",
    }
    workloads = {
        "db": SERVICE | {"volumes": ["pg:/pg"], "serves": [5432], "backup": backup},
        "migrate": {"image": SERVICE["image"], "needs": ["db"], "run": {}},
        "web": SERVICE | {"volumes": ["docs:/docs"], "needs": ["migrate"]},
        "alarm": {"image": SERVICE["image"]} | edit,
    }
    return {name: each | {"every": "site"} for name, each in workloads.items()}


@pytest.mark.parametrize(
    "world", [{"a": 1, "b": 1}, {"a": 1, "b": 2}], indirect=True, ids=["alone", "pair"]
)
@pytest.mark.parametrize("edit", [{}, NEW], ids=["backup", "backup-and-service"])
def test_a_site_that_cannot_look_for_its_backup_takes_the_repair(world, monkeypatch, edit):
    read_id = restic.SimRestic.read_id

    async def fail_at_b(self):
        if "b/broken" in self._address:
            raise BackupError("local", "the backup image has no working restic")
        return await read_id(self)

    monkeypatch.setattr(restic.SimRestic, "read_id", fail_at_b)
    assert run(world, "secret generate shop/key") == ExitCode.OK
    settings = {"rollout": ROLLOUT, "together": True}
    assert deploy(world, shop("broken", {}), "--timeout", "30s", **settings) != ExitCode.OK
    code = deploy(world, shop("repaired", edit), "--timeout", "120s", **settings)
    assert code == ExitCode.OK, output_of(world, "ps shop")


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True, ids=[""])
def test_a_value_that_changes_a_repository_is_treated_like_a_new_address(world):
    def deploy_with(path_at_b: str) -> str:
        values = {"path": "main", "site": {"b": {"path": path_at_b}}}
        assert deploy(world, {"db": shop("@{path}", {})["db"]}, values=values) == ExitCode.OK
        return last_output(world)

    assert run(world, "secret generate shop/key") == ExitCode.OK
    deploy_with("first")
    output = deploy_with("second")
    assert "no backups are copied" in output
    (tested,) = (line for line in output.splitlines() if "the backup repository of" in line)
    assert "~a" not in tested
    assert "n1" not in tested
