"""CDI devices on real Podman, with made-up specs in the lab's own mount namespace."""

import asyncio
import shutil

import pytest

from node.device.cdi_watcher import SPEC_FOLDERS, CdiWatcher
from tests.support import cdi, hardware
from tests.support.labs import wait

pytestmark = pytest.mark.long
MANIFEST = """
name = "infer"

[workload.infer]
image = "REGISTRY/web:1"
devices = ["NAME"]
user = "1000"
command = ["sleep", "1000"]
stop_after = "0s"
"""
NODES = ("n1", "n2")


@pytest.fixture(scope="module")
def running_lab(tmp_path_factory):
    with hardware.lab(tmp_path_factory.mktemp("cdi"), "--nodes", "2") as lab:
        yield lab


@pytest.fixture
def lab(running_lab):
    yield running_lab
    running_lab.edgectl("delete", "infer", code=None)
    wait(lambda: not any(running_lab.containers(n, "infer") for n in NODES), "the removal")


def spec_file(lab):
    folder = hardware.host_path(lab, "/run/cdi")
    folder.mkdir(exist_ok=True)
    return folder / "gpu.yaml"


def node_row(lab, node):
    return lab.rows("describe", "node", node)["node"]


def install(lab, text, name=cdi.ALL):
    spec_file(lab).write_text(text)
    wait(lambda: all(name in node_row(lab, n)["cdi_devices"] for n in NODES), "the CDI name")


def deploy(lab, name=cdi.ALL, more="", code=0):
    path = lab.manifest("infer", MANIFEST.replace("NAME", name) + more)
    return lab.edgectl("deploy", "--yes", path, code=code).stderr


def replica(lab):
    (row,) = lab.rows("ps", "infer")
    return row


def read_gpu(lab, node, command="busybox strings /proc/1/environ | busybox sed -n s/^GPU=//p"):
    (container,) = wait(lambda: lab.containers(node, "infer"), "the container", within=120)
    script = f"busybox head -c1 /dev/gpu0 >/dev/null && {command}"
    return lab.run(node, f"podman exec {container} sh -c '{script}'")


def test_podman_resolves_the_names_that_devices_report(lab, tmp_path):
    root, outcomes, reported = tmp_path / "root", {}, {}
    version = lab.run("n1", "podman --version").split()[-1]

    async def podman_info():
        return {"version": {"Version": version}}

    script = (
        f"mount -nt overlay -o lowerdir={root}/etc:/etc overlay /etc"
        f" && mount -n --bind {root}/var/run/cdi /run/cdi"
        f" && podman run -q --rm --network none --device {cdi.ALL} --entrypoint sh"
        f" {lab.registry}/web:1 -c true"
    )
    spec_file(lab)
    for case, (files, _, _) in cdi.CASES.items():
        for name, text in ({"etc/cdi/README": "", "var/run/cdi/README": ""} | files).items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        output = lab.run("n1", f"unshare --mount sh -c '{script}' 2>&1 && echo started || true")
        outcomes[case] = output.endswith("started") or ("unresolvable" not in output and output)
        watcher = CdiWatcher(podman_info, tuple(f"{root}{each}" for each in SPEC_FOLDERS))
        asyncio.run(watcher.refresh(0))
        reported[case] = cdi.ALL in watcher.names
        shutil.rmtree(root)
    assert outcomes == reported
    assert set(outcomes.values()) == {True, False}


def test_too_new_spec_is_reported_with_the_podman_that_it_needs(lab):
    spec_file(lab).write_text(cdi.TOO_NEW)
    wait(lambda: all(node_row(lab, n)["cdi_problems"] for n in NODES), "the problem")
    assert "5.1.0" in deploy(lab, code=6)
    assert not lab.rows("ps")
    wait(lambda: "5.1.0" in lab.edgectl("events").stdout, "the event, which follows the report")
    for command in ("doctor", "describe node n1"):
        assert "5.1.0" in lab.edgectl(*command.split(), code=None).stdout


def test_unknown_name_is_refused_and_changes_nothing(lab):
    install(lab, cdi.GOOD)
    deploy(lab)
    node, before = replica(lab)["node"], lab.rows("describe", "deployment", "infer")["deployment"]
    containers = lab.containers(node, "infer")
    for more in ("", 'every = "*"'):
        assert cdi.ALL in deploy(lab, f"{cdi.KIND}=al", more, code=6)
    assert lab.rows("describe", "deployment", "infer")["deployment"] == before
    assert lab.containers(node, "infer") == containers
    assert read_gpu(lab, node) == "all"
    assert cdi.ALL not in node_row(lab, node)["facts"]["devices"]


def test_compose_service_on_the_host_network_gets_its_gpu(lab):
    install(lab, cdi.spec_yaml("0", "1:0", kind="nvidia.com/gpu"), "nvidia.com/gpu=1:0")
    (lab.folder / "compose.yaml").write_text(f"""
name: infer
services:
  infer:
    image: {lab.registry}/web:1
    network_mode: host
    runtime: nvidia
    environment: ["NVIDIA_VISIBLE_DEVICES=1:0"]
""")
    lab.edgectl("deploy", "--yes", "compose.yaml")
    assert read_gpu(lab, replica(lab)["node"]) == "1:0"


def test_replica_waits_for_the_spec_of_a_new_driver_after_a_power_cut(lab, tmp_path):
    def driver_spec(version):
        (library := tmp_path / version).write_text(version)
        mount = {"hostPath": str(library), "containerPath": "/libgpu", "options": ["ro", "bind"]}
        return cdi.spec_yaml("all", mounts=[mount])

    install(lab, driver_spec("550"))
    deploy(lab, more='failover = "none"')
    node = replica(lab)["node"]
    assert read_gpu(lab, node, "cat /libgpu") == "550"
    lab.lab("kill", node)
    spec_file(lab).unlink()
    (tmp_path / "550").unlink()
    lab.lab("boot", node)
    wait(lambda: cdi.ALL in lab.edgectl("ps", "infer").stdout, "the reason")
    assert not replica(lab)["healthy"]
    install(lab, driver_spec("570"))
    assert read_gpu(lab, node, "cat /libgpu") == "570"


def test_replica_fails_over_without_the_hub(running_lab):
    lab = running_lab
    install(lab, cdi.GOOD)
    deploy(lab, more='failover = "available"')
    node = replica(lab)["node"]
    (other,) = set(NODES) - {node}
    lab.cut_hub_and_broker()
    lab.lab("kill", node)
    assert read_gpu(lab, other) == "all"
