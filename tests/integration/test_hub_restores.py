"""Devices follow a hub that was restored, moved or reinitialised."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from edge import documents
from edge.documents import Document
from edge.errors import RequestError
from edge.model import Held
from edge.mqtt.events import Connected
from edge.trust import Accepted, judge
from hub.keys import identity
from node.device import device as devices
from node.device.identity import Identity
from node.device.store import StateStore
from node.uplink import enrol
from tests.support import builders, hubs, real_hub, recipes
from tests.support.builders import DAY, Device, signed
from tests.support.hubs import ROOT
from tests.support.real_hub import PATIENCE, RealHub, deployment, nodes, probe, run

N1 = Device("n1")


@pytest.fixture
def hub(tmp_path) -> Iterator[RealHub]:
    """A hub that was adopted, and an operator who is logged in."""
    with real_hub.real_hub(tmp_path) as hub:
        hub.adopt()
        yield hub


async def test_restored_hub_recovers_lost_documents_from_devices(hub):
    """No deploy is repeated and no sequence number is reused."""
    certificate = hub.enrol(N1)
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        hub.accept(deployment())
        first = await device.assigned()
        run_documented_steps(hub, 0)
        newer = deployment(version=2)
        hub.accept(newer)
        second = await device.assigned()
        run_documented_steps(hub, 1)
        hub.log_in()
        await device.until(Connected)
        await device.report(held=(held(newer), held(second)))
        hub.until("it asks", lambda: asks_for(hub))
        assert await device.asked() == ["deployment/web", f"assignment/{N1.id}"]
        hubs_own = documents.sign(second, identity.load(hub.state).key)
        await device.hand_in(signed(newer), hubs_own)
        hub.until("it has all of it", lambda: not asks_for(hub))
        hub.accept(deployment(version=3))
        while (third := await device.assigned()).seq <= second.seq:
            pass  # what it had published before
        assert (first.seq, second.seq, third.seq) == (1, 2, 3)
        assert third.replicas == (builders.place("web/web.1", 3),)


def run_documented_steps(hub: RealHub, number: int) -> None:
    """Run a backup procedure from the manual, with the test acting as systemd."""
    systemd = {"stop": hub.site.stop, "start": hub.site.start}
    for line in recipes.lines("guides/backup.md#back-up-and-restore-the-hub", number):
        if line.startswith("systemctl "):
            systemd[line.split()[1]]()
            continue
        here = line.replace("/var/lib/private/tutti-hub", str(hub.state))
        here = here.replace("/root/", f"{hub.site.folder}/")
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = {**os.environ, "PATH": path, "EDGE_HUB_STATE": str(hub.state)}
        subprocess.run(["sh", "-exc", here], env=environment, cwd=ROOT, check=True)


@pytest.mark.long
async def test_devices_follow_a_hub_that_moved(hub, tmp_path):
    """The old machine forwards connections to the new one, as documented."""
    certificate = hub.enrol(N1)
    new_address, old, new = "127.0.0.2", hub.site, tmp_path / "new"
    new.mkdir()

    def words(line: str) -> list[str]:
        """Return the arguments of a documented command, adapted to this test."""
        here = line.replace("/root", str(tmp_path)).replace("8443", str(old.port))
        return here.replace("10.0.0.7", new_address).split()[1:]

    _, backup, restore, _, pass_on, _ = recipes.lines("guides/backup.md#move-the-hub")
    async with probe(hub, N1, certificate) as device:
        await device.report()
        hub.until("n1 reports", lambda: nodes(hub) == {"n1": "ready"})
        hub.site.stop()
        assert run(hub, *words(backup))[0] == 0
        listen = ["--listen", f"{new_address}:{old.port}"]
        listen += ["--broker-listen", f"{new_address}:{old.broker_port}"]
        moved = replace(hub, site=hubs.Site(new, old.port, old.broker_port, host=new_address))
        assert run(moved, *words(restore), *listen)[0] == 0
        moved.site.start()
        passing = (sys.executable, "-m", "hub.cli", *words(pass_on))
        old_machine = subprocess.Popen([*passing, "--state", str(hub.state)], cwd=ROOT)
        try:
            await device.until(Connected)
            await device.report()
            hub.log_in()
            hub.until("n1 is known there", lambda: nodes(hub) == {"n1": "ready"})
        finally:
            old_machine.terminate()
            assert old_machine.wait(PATIENCE) == 0
            moved.site.stop()


@pytest.mark.long
def test_device_rejoins_a_reinitialised_hub(hub, tmp_path):
    """Its token has expired; the trust document and its certificate are enough."""
    past = {"opens_at": time.time() - 2 * DAY, "closes_at": time.time() + 1}
    closing = real_hub.voucher(identity="old", **past)
    hub.accept(closing)
    member = builders.member(N1, voucher="old")
    certificate = hub.enrol(N1, voucher="old")
    device = on_disk(tmp_path / "n1", hub.trust, signed(closing), signed(member))
    device.certificate.write_bytes(certificate)
    time.sleep(1)
    with real_hub.real_hub(tmp_path / "anew") as anew:
        assert anew.offer(anew.code, hub.trust)[0] == 200
        learned: list[bytes] = []
        enrol.renew_certificate(device, anew.site.url, learned)
        assert learned == [anew.trust]
        anew.adopted()
        assert device.certificate.read_bytes() != certificate
        assert list(nodes(anew)) == ["n1"]
        gone = builders.revocation(issued_at=time.time(), devices=(N1.id,))
        anew.accept(gone)
        with pytest.raises(RequestError, match="revoked"):
            enrol.renew_certificate(device, anew.site.url, learned)
        assert learned == [anew.trust, signed(gone)]


def on_disk(folder: Path, *envelopes: bytes) -> devices.Device:
    """Return N1 with these documents stored and trusted."""
    ledger, store = (builders.empty_ledger(me=N1.id, counts_uses=False), StateStore(folder))
    for data in envelopes:
        verdict = judge(data, ledger, time.time())
        assert isinstance(verdict, Accepted), verdict
        ledger.record(verdict)
        store.save_documents([verdict], ledger)
    keys = Identity(sign=N1.sign, seal=N1.seal, public=N1.keys, tls=N1.tls.seed, mesh=N1.mesh)
    return devices.Device(identity=keys, store=store, ledger=ledger, clock=time.time)


def asks_for(hub: RealHub) -> str:
    """Return what the hub reports as missing."""
    return str(hub.ask("GET", "/v1/hub")[1]["asks_for"])


def held(document: Document) -> Held:
    """Return a document's entry in a device's report."""
    return Held(
        stream=document.stream, version=document.counter[-1], digest=builders.digest(document)
    )
