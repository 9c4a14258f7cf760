import os

import msgspec
import pytest

from edge.errors import RuntimeFailure
from edge.model import Facts
from node.device import cdi_watcher
from node.device.cdi_watcher import CdiWatcher
from tests.support import builders, cdi


class Machine:
    def __init__(self, root):
        self.root, self.podman, self.calls = root, "4.3.1", 0
        self.watcher = CdiWatcher(self.info, tuple(f"{root}{e}" for e in cdi_watcher.SPEC_FOLDERS))

    async def info(self):
        self.calls += 1
        if not self.podman:
            raise RuntimeFailure("Podman is down")
        return {"version": {"Version": self.podman}}

    async def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)
        return await self.watcher.refresh(0)


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.mark.parametrize("case", cdi.CASES)
async def test_reports_the_names_that_podman_resolves(machine, case):
    """tests/integration/test_cdi.py checks the same cases on Podman."""
    files, is_usable, problems = cdi.CASES[case]
    await machine.write(files)
    assert (cdi.ALL in machine.watcher.names) == is_usable
    assert len(machine.watcher.problems) == problems


async def test_follows_changes_and_calls_podman_only_for_them(machine):
    assert not await machine.watcher.refresh(0)
    assert await machine.write({cdi.RUN: cdi.GOOD})
    assert not await machine.watcher.refresh(1e6)
    assert machine.calls == 1
    facts = machine.watcher.add_to_facts(builders.facts(devices=("/dev/kvm",)))
    assert facts.devices == ("/dev/kvm", cdi.ALL)
    (machine.root / cdi.RUN).unlink()
    assert await machine.watcher.refresh(1e6)
    assert machine.watcher.add_to_facts(facts).devices == ("/dev/kvm",)


@pytest.mark.parametrize(("before", "delay"), [("", 0), ("4.3.1", cdi_watcher.RECHECK_INTERVAL)])
async def test_notices_that_podman_was_started_or_upgraded(machine, before, delay):
    machine.podman = before
    await machine.write({cdi.RUN: cdi.TOO_NEW})
    assert not machine.watcher.names
    machine.podman = "5.4.2"
    assert await machine.watcher.refresh(delay)
    assert (machine.watcher.names, machine.watcher.problems) == ((cdi.ALL,), ())


async def test_unusual_files_leave_the_report_valid(machine):
    await machine.write({cdi.ETC: cdi.spec_yaml("all", *(f"GPU-{n}" for n in range(260)))})
    os.mkfifo(machine.root / "etc/cdi/pipe.json")
    large = cdi.spec_yaml("0") + "#" * cdi_watcher.SPEC_BYTES_MAX
    await machine.write({"etc/cdi/\udcff.json": '{"a":' * 9999, cdi.RUN: large})
    cameras = tuple(f"/dev/video{n}" for n in range(256))
    facts = machine.watcher.add_to_facts(builders.facts(devices=cameras))
    assert msgspec.json.decode(msgspec.json.encode(facts), type=Facts) == facts
    assert cdi.ALL in facts.devices
    assert len(facts.cdi_problems) == 3


async def test_linked_folder_is_reported_because_podman_skips_it(machine):
    (machine.root / "etc").mkdir()
    (machine.root / "etc/cdi").symlink_to("../data")
    await machine.write({"data/gpu.yaml": cdi.GOOD})
    assert (machine.watcher.names, len(machine.watcher.problems)) == ((), 1)


async def test_broken_link_is_reported_until_its_target_appears(machine):
    (machine.root / "etc/cdi").mkdir(parents=True)
    (machine.root / cdi.ETC).symlink_to("../gpu.yaml")
    await machine.watcher.refresh(0)
    assert (machine.watcher.names, len(machine.watcher.problems)) == ((), 1)
    await machine.write({"etc/gpu.yaml": cdi.GOOD})
    assert (machine.watcher.names, machine.watcher.problems) == ((cdi.ALL,), ())
