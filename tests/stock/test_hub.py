"""The hub's package under its unit, which runs it as a temporary user."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hub.install import ROUTER_UNIT
from hub.settings import DEFAULT_STATE_FOLDER
from tests.stock.device import STILL_STARTING, Device
from tests.support import hubs, receivers

NAME = "fleet.test"


@pytest.fixture(scope="module")
def hub(guest: Device, dist: Path) -> Iterator[Device]:
    """Return the guest with a hub whose dashboard has the default port of HTTPS."""
    package = next(dist.glob("tutti-hub_*_amd64.deb"))
    guest.machine.put(package)
    guest.run(f"apt-get install -qy ./{package.name}")
    guest.run(f"edge-hub install --url https://{guest.address}:8443 || [ $? = {STILL_STARTING} ]")
    yield guest
    guest.run(f"apt-get purge -qy tutti-hub && test ! -e {DEFAULT_STATE_FOLDER}")


def test_the_hub_serves_the_dashboard_on_port_443(hub: Device, tmp_path: Path) -> None:
    chain, key = tmp_path / "chain.pem", tmp_path / "key.pem"
    request = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
    subject = ("-subj", f"/CN={NAME}", "-addext", f"subjectAltName=DNS:{NAME}")
    output = ("-nodes", "-out", chain, "-keyout", key)
    subprocess.run((*request, *subject, *output), check=True, capture_output=True)
    for path in (chain, key):
        hub.machine.put(path)
    hub.run(f"echo 'dashboard = \"https://{NAME}\"' >>{DEFAULT_STATE_FOLDER}/hub.toml")
    hub.run(f"edge-hub certificate {chain.name} {key.name} && systemctl restart edge-hub")
    options = ("--noproxy", "*", "--cacert", chain, "--resolve", f"{NAME}:443:{hub.address}")
    fetch = ("curl", "-sS", "-m", "30", *options, f"https://{NAME}/")
    hub.wait(lambda: not subprocess.run(fetch, capture_output=True, check=False).returncode, NAME)
    assert hub.run("systemctl show -p NRestarts --value edge-hub") == "0"


def test_the_hub_can_read_an_alerts_file_that_root_wrote_and_tested(hub: Device) -> None:
    path = DEFAULT_STATE_FOLDER / "alerts.toml"
    with receivers.receiving(host=hub.lab.layout.host_address) as receiver:
        text = f'[webhook.ops]\nurl = "{receiver.url}"\nprivate = true\n'
        hub.machine.type(f"umask 077; cat >{path}", text.encode())
        hub.run("edge-hub test-alert")
        assert receiver.posted
    pid = hub.run("systemctl show -p MainPID --value edge-hub")
    user = hub.run(f"awk '/^Uid/ {{ print $2 }}' /proc/{pid}/status")
    assert hub.run(f"nsenter -t {pid} --mount -S {user} -G {user} cat {path}") == text.strip()


@pytest.fixture
def processor_for_haproxy(hub: Device) -> Iterator[None]:
    with hub.with_cmpxchg16b():
        yield


@pytest.mark.usefixtures("processor_for_haproxy")
def test_the_installer_adds_and_removes_the_shared_port(hub: Device, tmp_path: Path) -> None:
    def install(port: int) -> None:
        hub.run(f"edge-hub install --shared-port {port} || [ $? = {STILL_STARTING} ]")

    def serves_api() -> bool:
        return hub.succeeds(f"curl -fk -m 30 https://{hub.address}:443/v1/hub")

    def serves_broker() -> bool:
        """Only the broker asks for a client certificate."""
        connect = f"openssl s_client -msg -alpn mqtt -connect {hub.address}:443 </dev/null"
        return hub.succeeds(f"{connect} | grep CertificateRequest")

    settings = DEFAULT_STATE_FOLDER / "hub.toml"
    hub.wait(lambda: hub.run("ss -Hltn sport = 443"), "the dashboard")
    hub.run(f"sed -i /^dashboard/d {settings}")  # the running hub still has port 443
    hub.run("edge-hub install --shared-port 443", code=1)
    assert "shared_port" not in hub.run(f"cat {settings}")
    hub.run("systemctl stop edge-hub")
    install(443)
    hub.wait(serves_api, "the API")
    fingerprint = json.loads(hub.run("edge-hub status -o json"))["fingerprint"]
    operator = hubs.Site(folder=tmp_path, host=hub.address, port=443, broker_port=443)
    options = ("--hub", operator.url, "--fingerprint", fingerprint, "--no-passphrase")
    operator.edgectl("fleet", "init", "acme", *options)  # the broker starts only in a fleet
    hub.wait(serves_broker, "the broker")
    hub.run("systemctl restart edge-hub")
    hub.wait(serves_api, "the API after a restart")
    assert hub.run(f"systemctl show -p NRestarts --value {ROUTER_UNIT}") == "0"
    hub.run("sync")
    hub.power_cycle()
    hub.wait(serves_api, "the API after a boot")
    install(0)
    assert not hub.run("ss -Hltn sport = 443")
    assert not hub.succeeds(f"systemctl cat {ROUTER_UNIT}")
