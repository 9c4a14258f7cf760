from dataclasses import replace

from edge.install import steps
from edge.install.steps import (
    BackUpUnit,
    CreateLink,
    FileSpec,
    InstallPackages,
    ReloadSystemd,
    RemoveFile,
    Requirements,
    StartUnit,
    StopUnit,
    SystemState,
    WriteFile,
)

CONF = FileSpec(path="/etc/containers/containers.conf.d/tutti.conf", text="[engine]\n")
UNIT = FileSpec(path="edge-node.service", text="ExecStart=/usr/bin/edge-node run\n")
COPY = replace(UNIT, path=f"{steps.ADMIN_UNIT_DIR}/{UNIT.path}")
PACKAGED = replace(UNIT, path=f"{steps.PACKAGE_UNIT_DIR}/{UNIT.path}")
LINK = "/usr/local/bin/edge-node"
PROGRAM = "/opt/tutti/bin/edge-node"
NEEDS = Requirements(
    packages={"podman": ("podman",)},
    files=(CONF,),
    units=(UNIT,),
    links={LINK: PROGRAM},
    services=("edge-node.service",),
    shared_services=("podman.socket",),
)
DONE = SystemState(
    files={each.path: each for each in (CONF, COPY)},
    links={LINK: PROGRAM},
    started=frozenset({"edge-node.service", "podman.socket"}),
)


def test_a_bare_machine_gets_everything_in_order() -> None:
    """Packages bring the folders and units that later steps rely on."""
    assert steps.plan(NEEDS, SystemState(missing_packages=("podman",))) == (
        InstallPackages(("podman",)),
        WriteFile(CONF),
        CreateLink(LINK, PROGRAM),
        WriteFile(COPY),
        ReloadSystemd(),
        StartUnit("podman.socket"),
        StartUnit("edge-node.service"),
    )


def test_a_second_run_changes_nothing() -> None:
    """Whoever is not sure runs it again."""
    assert steps.plan(NEEDS, DONE) == ()


def test_what_a_power_cut_left_out_is_made_good() -> None:
    """Each step is looked at by itself, not by how far the last run came."""
    cut = replace(DONE, files={CONF.path: CONF}, started=frozenset({"podman.socket"}))
    assert steps.plan(NEEDS, cut) == (
        WriteFile(COPY),
        ReloadSystemd(),
        StartUnit("edge-node.service"),
    )


def test_a_program_at_another_place_is_started_again() -> None:
    """A unit that runs goes on with what it was started from."""
    old = replace(COPY, text=steps.relocate_unit("ExecStart=/opt/tutti/bin/edge-node", "/x"))
    seen = replace(DONE, files={**DONE.files, COPY.path: old})
    assert steps.plan(NEEDS, seen) == (
        WriteFile(COPY),
        ReloadSystemd(),
        StartUnit("edge-node.service", restart=True),
    )


def test_a_key_that_others_can_read_is_written_again() -> None:
    """The right text with the wrong mode is not right."""
    wide = replace(CONF, mode=0o666)
    seen = replace(DONE, files={**DONE.files, CONF.path: wide})
    assert steps.plan(NEEDS, seen) == (WriteFile(CONF),)


def test_a_package_s_unit_needs_no_copy() -> None:
    """A copy would stay as it is at the next upgrade."""
    files = {each.path: each for each in (CONF, PACKAGED)}
    assert steps.plan(NEEDS, replace(DONE, files=files)) == ()


def test_a_copy_that_hides_the_package_s_unit_is_kept_aside() -> None:
    """It would go on starting the release from before; somebody may have changed it."""
    seen = replace(DONE, files={**DONE.files, PACKAGED.path: PACKAGED})
    assert steps.plan(NEEDS, seen) == (
        BackUpUnit(COPY.path),
        ReloadSystemd(),
        StartUnit("edge-node.service", restart=True),
    )


def test_all_of_it_is_taken_back_but_what_others_use() -> None:
    """Podman may run containers of somebody else."""
    assert steps.plan_uninstall(NEEDS, DONE) == (
        StopUnit("edge-node.service"),
        RemoveFile(COPY.path),
        ReloadSystemd(),
        RemoveFile(CONF.path),
        RemoveFile(LINK),
    )
    assert steps.plan_uninstall(NEEDS, SystemState()) == ()


def test_a_link_to_something_else_is_not_ours() -> None:
    """Two environments on one machine, and the other one is still in use."""
    seen = SystemState(links={LINK: "/srv/other/bin/edge-node"})
    assert steps.plan_uninstall(NEEDS, seen) == ()


def test_a_step_says_what_it_does_and_keeps_secrets() -> None:
    """A join file is a key to the fleet; plans end up in logs."""
    step = WriteFile(FileSpec(path="/etc/tutti/join.toml", text="seed", mode=0o600))
    assert str(step) == "write /etc/tutti/join.toml"
    assert "seed" not in repr(step)
