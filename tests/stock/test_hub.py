"""The hub's package under its unit, which runs it as a temporary user. It has no fleet here."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hub.settings import DEFAULT_STATE_FOLDER
from tests.stock.device import STILL_STARTING, Device
from tests.support import receivers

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
