from dataclasses import replace

from edge.install import steps
from edge.install.steps import (
    BackUpUnitFile,
    CreateSymlink,
    FileSpec,
    InstallPackages,
    InstallRequirements,
    ReloadSystemd,
    RemoveFile,
    StartSystemdUnit,
    StopSystemdUnit,
    SystemState,
    WriteFile,
)

CONF = FileSpec(path="/etc/containers/containers.conf.d/tutti.conf", text="[engine]\n")
UNIT = FileSpec(path="edge-node.service", text="ExecStart=/usr/bin/edge-node run\n")
COPY = replace(UNIT, path=f"{steps.ETC_SYSTEMD_UNIT_DIR}/{UNIT.path}")
PACKAGED = replace(UNIT, path=f"{steps.PACKAGED_SYSTEMD_UNIT_DIR}/{UNIT.path}")
LINK = "/usr/local/bin/edge-node"
PROGRAM = "/opt/tutti/bin/edge-node"
NEEDS = InstallRequirements(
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


def test_plans_all_steps_in_order_on_a_new_machine() -> None:
    """Packages provide the folders and units that later steps rely on."""
    assert steps.plan_install(NEEDS, SystemState(missing_packages=("podman",))) == (
        InstallPackages(("podman",)),
        WriteFile(CONF),
        CreateSymlink(LINK, PROGRAM),
        WriteFile(COPY),
        ReloadSystemd(),
        StartSystemdUnit("podman.socket"),
        StartSystemdUnit("edge-node.service"),
    )


def test_a_second_run_changes_nothing() -> None:
    assert steps.plan_install(NEEDS, DONE) == ()


def test_resumes_an_interrupted_install() -> None:
    partial = replace(DONE, files={CONF.path: CONF}, started=frozenset({"podman.socket"}))
    assert steps.plan_install(NEEDS, partial) == (
        WriteFile(COPY),
        ReloadSystemd(),
        StartSystemdUnit("edge-node.service"),
    )


def test_restarts_a_service_whose_unit_changed() -> None:
    old = replace(
        COPY, text=steps.rewrite_unit_for_venv("ExecStart=/opt/tutti/bin/edge-node", "/x")
    )
    state = replace(DONE, files={**DONE.files, COPY.path: old})
    assert steps.plan_install(NEEDS, state) == (
        WriteFile(COPY),
        ReloadSystemd(),
        StartSystemdUnit("edge-node.service", restart=True),
    )


def test_rewrites_a_file_with_the_wrong_mode() -> None:
    world_writable = replace(CONF, mode=0o666)
    state = replace(DONE, files={**DONE.files, CONF.path: world_writable})
    assert steps.plan_install(NEEDS, state) == (WriteFile(CONF),)


def test_does_not_copy_a_packaged_unit() -> None:
    """A copy would not be replaced by the next upgrade."""
    files = {each.path: each for each in (CONF, PACKAGED)}
    assert steps.plan_install(NEEDS, replace(DONE, files=files)) == ()


def test_backs_up_a_unit_that_overrides_the_packaged_one() -> None:
    """It would keep starting the old release, but may hold local changes."""
    state = replace(DONE, files={**DONE.files, PACKAGED.path: PACKAGED})
    assert steps.plan_install(NEEDS, state) == (
        BackUpUnitFile(COPY.path),
        ReloadSystemd(),
        StartSystemdUnit("edge-node.service", restart=True),
    )


def test_uninstall_leaves_shared_services_running() -> None:
    assert steps.plan_uninstall(NEEDS, DONE) == (
        StopSystemdUnit("edge-node.service"),
        RemoveFile(COPY.path),
        ReloadSystemd(),
        RemoveFile(CONF.path),
        RemoveFile(LINK),
    )
    assert steps.plan_uninstall(NEEDS, SystemState()) == ()


def test_uninstall_keeps_a_link_to_another_environment() -> None:
    state = SystemState(links={LINK: "/srv/other/bin/edge-node"})
    assert steps.plan_uninstall(NEEDS, state) == ()


def test_step_description_omits_the_file_content() -> None:
    """A join file is a secret, and plans end up in logs."""
    step = WriteFile(FileSpec(path="/etc/tutti/join.toml", text="seed", mode=0o600))
    assert str(step) == "write /etc/tutti/join.toml"
    assert "seed" not in repr(step)
