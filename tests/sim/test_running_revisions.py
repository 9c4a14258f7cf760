"""`deploy --note`, the revision that `ps -o wide` shows, and the events that charts mark."""

import json
import re
from itertools import dropwhile
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from hub.dashboard.model.snapshot import DashboardExtras, take_snapshot
from hub.dashboard.pages import render_page
from tests.sim import commands
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, run
from tests.sim.sites import newest, output_of

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
two_sites = pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
HOSTILE = "<script>alert(1)</script>"


def deploy(world, tag: int, options: str = "", web: dict | None = None, **settings) -> int:
    workloads = {
        "web": SERVICE | {"image": f"registry.example/app:{tag}", "every": "site"} | (web or {}),
        "db": SERVICE | {"every": "site"},
    }
    text = toml.format_manifest({"name": "shop", "workload": workloads, **settings})
    Path("shop.toml").write_text(text)
    return run(world, f"deploy shop.toml --yes --timeout 60s {options}")


def running(world) -> dict[str, tuple[str, ...]]:
    """Return the revision, tag and note that `ps -o wide` shows for each site's ``web``."""
    printed = output_of(world, "ps shop/web -o wide").splitlines()
    header, *lines = dropwhile(lambda line: "RUNNING" not in line, printed)
    starts = {each[0]: each.start() for each in re.finditer(r"\S+", header)}

    def cells(line: str, *titles: str) -> tuple[str, ...]:
        return tuple(line[starts[each] :].partition("  ")[0] for each in titles)

    return {cells(line, "SITE")[0]: cells(line, "RUNNING", "TAG", "NOTE") for line in lines}


def page(world, path: str, *, is_operator: bool = True) -> str:
    snapshot = take_snapshot(world.hub.writer.state, DashboardExtras(), world.hub.now)
    return render_page(path, "", replace(snapshot, shows_values=is_operator), world.hub.now).page


def updates(world, node: str) -> list[tuple[str, int]]:
    events = world.nodes[node].daemon.agent.journal.events
    return [(each.subject, each.version) for each in events if each.kind == "updated"]


@two_sites
def test_offline_site_shows_the_revision_that_it_last_ran(world) -> None:
    assert deploy(world, 1, "--note first") == ExitCode.OK
    world.network.cut_links(network.links_between_groups(["n2"], [network.BROKER]))
    deploy(world.run_for(60), 2, "--note second")
    assert running(world) == {"a": ("2", "2", "second"), "b": ("1", "1", "first")}
    assert [each in page(world, "/sites/b") for each in ("first", "web 2")] == [True, False]
    assert re.findall(r"1 site runs revision <b>(\d)", page(world, "/")) == ["2", "1"]


@long
@two_sites
def test_old_revision_is_shown_during_a_download(world, monkeypatch) -> None:
    assert deploy(world, 1, "--note first") == ExitCode.OK
    monkeypatch.setattr(runtime, "IMAGE_PULL_SECONDS", (100.0, 100.0))
    assert deploy(world, 2, "--note second") == ExitCode.TIMED_OUT
    assert running(world) == dict.fromkeys("ab", ("1", "1", "first"))
    assert "2 sites run revision <b>1</b>" in page(world, "/")
    assert updates(world, "n1") == []
    assert running(world.run_for(220)) == dict.fromkeys("ab", ("2", "2", "second"))


@long
@two_sites
def test_held_site_shows_the_held_revision(world) -> None:
    assert deploy(world, 1, "--note first") == ExitCode.OK
    assert run(world, "rollout hold shop --site b --yes") == ExitCode.OK
    assert deploy(world, 2, "--note second") == ExitCode.OK
    assert running(world) == {"a": ("2", "2", "second"), "b": ("1", "1", "first")}
    assert sorted(re.findall(r"1 site runs revision <b>(\d)", page(world, "/"))) == ["1", "2"]
    assert updates(world, "n2") == []


@long
def test_mounted_image_is_shown_with_its_tag(world) -> None:
    model = {"mounts": {"/model": {"image": "registry.example/model:w02"}}}
    assert deploy(world, 1, web=model) == ExitCode.OK
    assert running(world) == {"a": ("1", "1, /model w02", "-")}


@long
@two_sites
def test_note_stays_with_its_programs(world) -> None:
    assert deploy(world, 1, "--note first") == ExitCode.OK
    assert deploy(world, 2, "--note second") == ExitCode.OK
    for command, note in (
        ("stop shop/db", "second"),
        ("start shop/db", "second"),
        ("rollout undo shop", "first"),
    ):
        assert run(world, f"{command} --yes") == ExitCode.OK
        assert running(world)["a"][2] == note
        assert note in page(world, "/sites/a")
    assert deploy(world, 3) == ExitCode.OK
    assert running(world)["a"][2] == "-"
    history = json.loads(output_of(world, "rollout history shop -o json"))
    assert [each["note"] for each in history] == ["first", "second", "", ""]


@long
@two_sites
def test_note_outlasts_the_history_limit(world, monkeypatch) -> None:
    commands.sign_stops_as_revisions(monkeypatch)
    assert deploy(world, 1, "--note first") == ExitCode.OK
    for command in ("stop", "start") * 6:
        assert run(world, f"{command} shop/db --yes") == ExitCode.OK
    world.hub.restart()
    assert running(world.run_for(20)) == dict.fromkeys("ab", ("13", "1", "first"))


@long
def test_note_alone_signs_no_revision_and_says_so(world) -> None:
    assert deploy(world, 1, "--note first") == ExitCode.OK
    assert "warning: " in output_of(world, "deploy shop.toml --note other")
    assert "warning: " not in output_of(world, "deploy shop.toml --note first")
    assert (newest(world).version, newest(world).note) == (1, "first")


@long
def test_note_is_text_and_hidden_from_share_links(world) -> None:
    assert deploy(world, 1, f"--note {HOSTILE}\x1b[2J{'x' * 300}") == ExitCode.OK
    assert newest(world).note.isprintable()
    for path in ("/", "/sites/a"):
        assert HOSTILE not in page(world, path)
        assert "&lt;script&gt;alert" in page(world, path)
        assert "alert(1)" not in page(world, path, is_operator=False)


@long
@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
def test_device_logs_updates_and_rollbacks_of_changed_services_only(world) -> None:
    port = {"ports": [80]}
    assert deploy(world, 1, web=port, rollout=ROLLOUT) == ExitCode.OK
    world.nodes["n1"].cut_power()
    world.nodes["n1"].boot()
    assert deploy(world.run_for(30), 2, web=port, rollout=ROLLOUT) == ExitCode.OK
    assert deploy(world, 3, web=port | CRASH, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert updates(world.run_for(30), "n1") == [("shop/web~a", each) for each in (2, 3, 2)]
