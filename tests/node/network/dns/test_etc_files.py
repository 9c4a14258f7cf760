"""What containers find in /etc/hosts and /etc/resolv.conf."""

from edge.model import Serve
from edge.services.policy import Service, ServiceRecord
from node.network.dns import etc_files

SERVICE = Service(deployment="shop", workload="db", address="241.1.2.3", serves=(Serve(port=80),))
DB = ServiceRecord(name="db", address="241.1.2.3", service=SERVICE)
OWN = ("240.0.0.2", "web-1")
GATE = "240.0.0.1"


def test_a_container_knows_what_it_may_call_and_its_device():
    """And what the device knows, as Podman has it."""
    device = "127.0.0.1 localhost\n10.0.0.9 printer db # old\n\n# nothing\n"
    assert etc_files.render_hosts(device, OWN, GATE, [DB]) == (
        "127.0.0.1\tlocalhost\n"
        "10.0.0.9\tprinter\n"
        "240.0.0.1\thost.containers.internal host.docker.internal\n"
        "240.0.0.2\tweb-1\n"
        "241.1.2.3\tdb\n"
    )


def test_there_is_always_a_localhost():
    """Programs count on it, whatever is in the device's own file."""
    text = etc_files.render_hosts("\0nonsense\nfe80::1%eth0 x\nlocalhost", OWN, GATE, [])
    assert "\n127.0.0.1\tlocalhost\n" in text


def test_a_resolver_on_the_device_alone_is_no_use():
    """systemd-resolved names those that it asks itself; else everybody's are asked."""
    stub = "search lan\nnameserver 127.0.0.53\noptions edns0\n"
    real = "search lan\nnameserver 10.0.0.1\nnameserver ::1\n"
    assert etc_files.render_resolv_conf(stub, real) == "search lan\nnameserver 10.0.0.1\n"
    assert etc_files.render_resolv_conf(real, "") == "search lan\nnameserver 10.0.0.1\n"
    ours = etc_files.render_resolv_conf(real, first=GATE)
    assert ours == "nameserver 240.0.0.1\nsearch lan\nnameserver 10.0.0.1\n"
    assert etc_files.render_resolv_conf(stub, "") == (
        "search lan\noptions edns0\nnameserver 8.8.8.8\nnameserver 8.8.4.4\n"
    )


def test_a_manifest_may_name_further_machines():
    """What it says comes before a service that is called the same."""
    further = {"till": "192.0.2.1"}
    found = etc_files.render_hosts("", ("10.0.0.2", "web-1"), "10.0.0.1", (), further)
    assert "192.0.2.1\ttill" in found.splitlines()
