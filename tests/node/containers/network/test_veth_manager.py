"""The files that containers on a cable have."""

import pytest
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model import Port
from node.containers.network.veth_manager import VethManager
from tests.support.replicas import a_container, a_replica, a_workload

WEB = a_replica(workload=a_workload(ports=(Port(host=8080, container=80),)))


@pytest.fixture
def cables(tmp_path):
    """Those of a device that has a table."""
    made = VethManager(tmp_path / "network")
    made.is_ready = True
    return made


def test_a_file_is_written_in_its_place(cables):
    """The container has it mounted: another file of that name it would never see."""
    joint = cables.attach(WEB, "web")
    path = cables.folder / "web" / "hosts"
    was = path.stat().st_ino
    cables.write_files(joint.endpoint, {"hosts": "a long first text\n"})
    cables.write_files(joint.endpoint, {"hosts": "short\n"})
    assert path.read_text() == "short\n"
    assert path.stat().st_ino == was
    assert path.stat().st_mode & 0o777 == 0o644


def test_files_go_with_their_container(cables):
    """Also what went while nobody looked; what is not ours stays."""
    cables.attach(a_replica("web/old.1"), "old")
    (cables.folder / "photos").mkdir()
    (cables.folder / "photos" / "me.jpg").touch()
    again = VethManager(cables.folder)
    again.is_ready = True
    again.sync([])
    assert [each.name for each in cables.folder.iterdir()] == ["photos"]


def test_a_container_keeps_its_address(cables):
    """Whoever looks at it later, and whatever else is made."""
    address = cables.attach(WEB, "web").endpoint.address
    container = replace(a_container(WEB), name="web", address=address, host_name="w")
    again = VethManager(cables.folder)
    again.is_ready = True
    again.sync([container])
    assert [each.address for each in again.endpoints] == [address]
    assert again.attach(a_replica("web/new.1"), "new").endpoint.address != address
    assert (cables.folder / "web" / "hosts").exists()


def test_a_full_disk_is_said(cables):
    """And no container is made that would lack its files."""
    cables.folder.write_text("in the way")
    with pytest.raises(StoreError, match="cannot prepare the network of web"):
        cables.attach(WEB, "web")


def test_without_a_table_there_are_no_cables(tmp_path):
    """Nor for who asked for another network."""
    cables = VethManager(tmp_path)
    assert cables.attach(WEB, "web") is None
    cables.is_ready = True
    alone = a_replica(workload=a_workload(network="none"))
    assert cables.attach(alone, "web") is None


def test_who_would_be_cut_off_gets_podmans_network(cables):
    """Its rules pass a firewall that drops what ours lead through."""
    cables.is_blocked = True
    assert cables.attach(WEB, "web") is None


def test_names_reach_the_devices_network_too(cables):
    """Such a container has no address of its own."""
    host = a_replica(workload=a_workload(network="host"))
    assert cables.attach(host, "web").endpoint.address == ""
