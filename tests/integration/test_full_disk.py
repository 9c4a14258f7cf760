"""A workload fills a real ext4 to the last block, and an operator repairs the device remotely."""

import os
import re
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from edge.tools.lab import power
from tests.support import labs, manual_node
from tests.support.disks_and_cgroups import LoopDisk, run
from tests.support.labs import Lab, wait

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

WEB = """
name = "web"
[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
volumes = ["archive:/archive"]
"""
WRITER = """
name = "rec"
[workload.a]
image = "REGISTRY/web:1"
volumes = ["v:/v"]
log = {{ size = "1GiB" }}
entrypoint = ["sh", "-c", "until [ -e /v/go ]; do sleep 1; done; while :; do {}; sleep 1; done"]
"""
FILL_VOLUME = "cat /dev/zero >> /v/video; dd if=/dev/zero bs=1k >> /v/index"
"""The small writes take the last blocks, which `cat` leaves."""
DISK_MIB = 320
TIMEOUT = 150.0


@contextmanager
def small_device(folder: Path, *moved: str) -> Iterator[Lab]:
    """Run a web server on a device that has these folders on one small disk."""
    with (
        closing(LoopDisk(folder / "disk", DISK_MIB)) as disk,
        labs.lab(folder, "--nodes", "1") as lab,
    ):
        lab.lab("kill", "n1")
        run("rm", "-rf", lab.machine("n1") / "containers")  # Podman's database holds its path
        (lab.machine("n1") / "containers").mkdir()
        shutil.rmtree(lab.machine("n1") / "state/tutti-reserve", ignore_errors=True)
        for name in moved:
            run("mv", lab.machine("n1") / name, disk.path)
            (lab.machine("n1") / name).symlink_to(disk.path / name)
        lab.lab("boot", "n1")
        manifest = lab.manifest("web", WEB)
        wait(
            lambda: not lab.edgectl("deploy", "--yes", manifest, code=None).returncode,
            "a deploy",
            every=3,
        )
        wait(lambda: lab.fetch("n1"), "the web server")
        try:
            yield lab
        except AssertionError as error:
            for command in ("events", "ps", "doctor"):
                error.add_note(lab.edgectl(command, code=None).stdout[-4000:])
            raise


def volume(lab: Lab, name: str) -> Path:
    return lab.machine("n1") / f"containers/volumes/tutti-{name}/_data"


def deploy_writer(lab: Lab, script: str) -> None:
    lab.edgectl("deploy", "--yes", lab.manifest("rec", WRITER.format(script)))


def start_writing(lab: Lab) -> None:
    (volume(lab, "rec_v") / "go").touch()


def fill_without_daemon(lab: Lab) -> None:
    """Let the writer take every block before the daemon can react."""
    manual_node.end_daemon(lab, "n1")
    start_writing(lab)
    wait((volume(lab, "rec_v") / "index").exists, "a full disk", within=TIMEOUT)
    take_last_blocks(lab)


def take_last_blocks(lab: Lab) -> None:
    for _ in range(3):  # writing the cache out returns a few blocks
        run("sync", "--file-system", lab.folder / "disk")
        with suppress(OSError), (volume(lab, "rec_v") / "go").open("ab", buffering=0) as file:
            while True:
                file.write(bytes(1024))
    assert not os.statvfs(lab.folder / "disk").f_bavail


def power_cycle(lab: Lab) -> None:
    lab.lab("kill", "n1")
    power.unmount(lab.folder / "disk/containers")
    lab.lab("boot", "n1")
    wait(lambda: lab.fetch("n1"), "the web server after a power cut", within=TIMEOUT)


def doctor(lab: Lab) -> str:
    return lab.edgectl("doctor", "-o", "json", code=None).stdout


def wait_for_eviction(lab: Lab, cause: str) -> None:
    def is_evicted() -> bool:
        return bool(re.search("waiting.*disk", lab.edgectl("ps", "rec").stdout))

    wait(is_evicted, "the writer is stopped", within=TIMEOUT, every=2)
    advice = re.compile(f"data in {cause}|{cause} has the data")
    wait(lambda: advice.search(doctor(lab)), "doctor names the cause", every=2)
    assert not lab.containers("n1", "rec")


def follow_advice(lab: Lab) -> None:
    """Run the advised commands. Only the operator can know that a volume is dispensable."""
    advice = doctor(lab)
    assert "volumes remove" not in advice
    commands = re.findall(r"`edgectl (stop \S+)`", advice) or [
        "stop rec",
        "volumes remove rec/v@n1",
    ]
    for command in dict.fromkeys(commands):
        lab.edgectl(*command.split(), "--yes")
    wait_for_recovery(lab)


def wait_for_reserve(lab: Lab) -> None:
    parts = "disk/*/tutti-reserve/*/blocks"
    wait(lambda: len(list(lab.folder.glob(parts))) == 8, "a complete reserve")


def wait_for_recovery(lab: Lab) -> None:
    wait_for_reserve(lab)
    wait(lambda: "n1: the disk of /" not in doctor(lab), "no problem", every=2)
    assert lab.fetch("n1")


def test_device_that_boots_with_a_full_disk_is_repaired_remotely(tmp_path: Path) -> None:
    with small_device(tmp_path, "state", "containers") as lab:
        deploy_writer(lab, FILL_VOLUME)
        larger = volume(lab, "web_archive") / "idle"
        run("fallocate", "-l", "150M", larger)
        fill_without_daemon(lab)
        for _ in range(2):
            power_cycle(lab)
            wait_for_eviction(lab, "volume rec/v")
        wait(lambda: lab.edgectl("exec", "web/web", "--", "ls", code=None).stdout, "exec")
        assert "disk" in lab.edgectl("exec", "rec/a", "--", "ls", code=None).stderr
        lab.edgectl("delete", "rec", "--yes")
        power_cycle(lab)
        wait(lambda: lab.edgectl("exec", "web/web", "--", "ls", code=None).stdout, "exec")
        assert not lab.containers("n1", "rec")
        wait(lambda: "volume rec/v" in doctor(lab), "doctor still names the volume", every=2)
        assert (volume(lab, "rec_v") / "video").stat().st_size
        lab.edgectl("volumes", "remove", "rec/v@n1", "--yes")
        wait_for_recovery(lab)
        assert larger.exists()


def test_advice_of_doctor_repairs_a_full_layer_log_and_inode_table(tmp_path: Path) -> None:
    scripts = {
        "container rec/a": FILL_VOLUME.replace("/v/", "/tmp/"),
        "log of rec/a": "yes $(seq 1000)",
        "volume rec/v": "cd /v; seq 99999 | xargs touch 2>&-",
    }
    with small_device(tmp_path, "state", "containers") as lab:
        before = lab.containers("n1", "web")
        for cause, script in scripts.items():
            deploy_writer(lab, script)
            start_writing(lab)
            wait_for_eviction(lab, cause)
            (volume(lab, "rec_v") / "go").unlink()
            follow_advice(lab)
        assert lab.containers("n1", "web") == before


def test_writer_resumes_when_other_data_is_removed(tmp_path: Path) -> None:
    with small_device(tmp_path, "state", "containers") as lab:
        deploy_writer(lab, FILL_VOLUME)
        before = lab.containers("n1", "rec")
        run("fallocate", "-l", "150M", volume(lab, "web_archive") / "idle")
        start_writing(lab)
        wait_for_eviction(lab, "volume rec/v")
        lab.edgectl("volumes", "backup", "rec/v", "v.tar")
        (volume(lab, "rec_v") / "go").unlink()
        lab.edgectl("exec", "web/web", "--", "rm", "/archive/idle")
        wait_for_recovery(lab)
        assert wait(lambda: lab.containers("n1", "rec"), "the writer starts again") == before


def test_store_on_its_own_disk_is_repaired_after_a_power_cut(tmp_path: Path) -> None:
    with small_device(tmp_path, "containers") as lab:
        deploy_writer(lab, FILL_VOLUME)
        fill_without_daemon(lab)
        power_cycle(lab)
        wait_for_eviction(lab, "volume rec/v")
        follow_advice(lab)


def test_device_that_was_full_before_it_had_a_reserve_is_repaired(tmp_path: Path) -> None:
    with small_device(tmp_path, "state", "containers") as lab:
        deploy_writer(lab, FILL_VOLUME)
        fill_without_daemon(lab)
        shutil.rmtree(lab.machine("n1") / "state/tutti-reserve", ignore_errors=True)
        (lab.machine("n1") / "state/disk.json").unlink(missing_ok=True)
        take_last_blocks(lab)
        lab.lab("start", "n1")
        wait(lambda: "volume rec/v" in doctor(lab), "doctor names the cause", every=2)
        lab.edgectl("delete", "rec", "--yes", "--timeout", "1m")
        lab.edgectl("volumes", "remove", "rec/v@n1", "--yes")
        wait_for_recovery(lab)
        assert not lab.containers("n1", "rec")


def test_device_that_boots_without_a_reserve_is_backed_up_and_repaired(tmp_path: Path) -> None:
    with small_device(tmp_path, "state", "containers") as lab:
        deploy_writer(lab, FILL_VOLUME)
        run("fallocate", "-l", "150M", volume(lab, "web_archive") / "old.mp4")
        (volume(lab, "web_archive") / "kept").write_text("data")
        fill_without_daemon(lab)
        lab.lab("kill", "n1")
        power.unmount(lab.folder / "disk/containers")
        shutil.rmtree(lab.machine("n1") / "state/tutti-reserve")
        take_last_blocks(lab)
        (volume(lab, "rec_v") / "go").rename(volume(lab, "rec_v") / "no")
        lab.lab("boot", "n1")
        wait(lambda: "volume web/archive" in doctor(lab), "the cause", within=TIMEOUT, every=2)

        lab.edgectl("volumes", "backup", "rec/v@n1", "v.tar")
        with tarfile.open(tmp_path / "v.tar") as backup:
            assert (
                backup.getmember("./video").size == (volume(lab, "rec_v") / "video").stat().st_size
            )
        assert "reboot" in doctor(lab)

        remove = ["volumes", "remove", "web/archive@n1", "--files"]
        assert "old.mp4" in lab.edgectl(*remove, "*.mp4", code=None).stderr
        for mistake in ("", "../*", "*.avi"):
            assert lab.edgectl(*remove, mistake, "--yes", code=None).returncode
        lab.edgectl(*remove, "*.mp4", "--yes")
        wait(lambda: lab.fetch("n1"), "the web server", within=TIMEOUT)
        wait_for_recovery(lab)
        assert [each.name for each in volume(lab, "web_archive").iterdir()] == ["kept"]
