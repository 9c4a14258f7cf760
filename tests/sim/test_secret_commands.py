"""`edgectl secret set` and `plan` with offline standbys and carelessly saved files."""

from pathlib import Path

import pytest

from tests.sim import commands
from tests.sim.commands import SERVICE, deploy, last_output, run

pytestmark = [pytest.mark.long, pytest.mark.parametrize("world", [{"a": 2}], indirect=True)]
world = commands.world
USER = SERVICE | {"secrets": {"token": "$TOKEN"}, "failover": "available"}
PEM = "-----BEGIN KEY-----\nabc\n-----END KEY-----\n"


def warnings(world) -> str:
    return "\n".join(each for each in last_output(world).splitlines() if "warning:" in each)


def set_token(world) -> None:
    Path("value").write_text("secret")
    assert run(world, "secret set shop/token --from-file value --yes") == 0


def test_rotation_reaches_an_offline_standby(world) -> None:
    set_token(world)
    assert deploy(world, {"db": USER}) == 0
    (standby,) = world.nodes.keys() - {world.container_runs[0].node}
    world.run_for(5).nodes[standby].cut_power()
    world.run_for(120)
    set_token(world)
    warned = warnings(world)
    assert run(world, "secret list") == 0
    assert standby in last_output(world)
    assert standby in warned


def test_wait_names_a_standby_that_has_only_just_died(world) -> None:
    """Its connection to the broker is still open, so the value is sealed as for any device."""
    rotate = "secret set shop/token --from-file value --yes --wait"
    set_token(world)
    assert deploy(world, {"db": USER}) == 0
    (standby,) = world.nodes.keys() - {world.container_runs[0].node}
    assert run(world.run_for(5), rotate) == 0
    assert standby not in warnings(world)
    world.run_for(5).nodes[standby].cut_power()
    assert run(world.run_for(3), rotate) == 0
    assert standby in warnings(world)


@pytest.fixture
def without_standby(world):
    assert run(world, "node approve n2") == 0
    world.nodes["n2"].cut_power()
    world.run_for(120)
    set_token(world)
    assert deploy(world, {"db": USER}) == 0
    return world


def test_offline_standby_that_never_had_the_secret_is_named(without_standby) -> None:
    set_token(without_standby)
    assert "n2" in warnings(without_standby)


def test_plan_counts_a_pending_delivery_as_a_change(without_standby) -> None:
    assert run(without_standby, "plan shop.toml --exit-code") == 0
    without_standby.nodes["n2"].boot()
    without_standby.run_for(30)
    assert run(without_standby, "plan shop.toml --exit-code") == 2
    assert run(without_standby, "deploy shop.toml --yes") == 0
    assert run(without_standby, "plan shop.toml --exit-code") == 0


def test_stray_bytes_in_a_file_get_a_warning(world) -> None:
    odd = [b"pw\n \n", b"pw ", "päss\r\n".encode("cp1252"), "pw\u200b".encode()]
    odd += [PEM.encode("utf-16"), PEM.encode("utf-8-sig")]
    clean = [b"pw\r\n", "a b".encode("utf-16"), PEM.encode(), b"\x01\xff "]
    Path("keys").mkdir()
    for content in (*odd, *clean):
        Path("keys/a.txt").write_bytes(content)
        assert run(world, "secret set shop/token --from-folder keys") == 0
        assert ("a.txt" in warnings(world)) == (content in odd), content
    Path("value").write_text("pw ")
    assert run(world, "secret set shop/other --from-file value") == 0
    assert warnings(world)
