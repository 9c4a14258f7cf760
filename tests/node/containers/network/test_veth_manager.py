"""The addresses and network files of containers with a veth pair."""

import pytest
from msgspec.structs import replace

from edge.errors import StoreError
from edge.model import Port
from node.containers.network.veth_manager import VethManager
from tests.support.replicas import a_container, a_replica, a_workload

WEB = a_replica(workload=a_workload(ports=(Port(host=8080, container=80),)))


@pytest.fixture
def veths(tmp_path):
    manager = VethManager(tmp_path / "network")
    manager.is_ready = True
    return manager


def test_network_file_is_updated_in_place(veths):
    """A bind mount does not follow a rename."""
    attachment = veths.attach(WEB, "web")
    path = veths.folder / "web" / "hosts"
    inode = path.stat().st_ino
    veths.write_etc_files(attachment.endpoint, {"hosts": "a long first text\n"})
    veths.write_etc_files(attachment.endpoint, {"hosts": "short\n"})
    assert path.read_text() == "short\n"
    assert path.stat().st_ino == inode
    assert path.stat().st_mode & 0o777 == 0o644


def test_sync_removes_the_files_of_deleted_containers_only(veths):
    veths.attach(a_replica("web/old.1"), "old")
    (veths.folder / "photos").mkdir()
    (veths.folder / "photos" / "me.jpg").touch()
    again = VethManager(veths.folder)
    again.is_ready = True
    again.sync_with_containers([])
    assert [each.name for each in veths.folder.iterdir()] == ["photos"]


def test_container_keeps_its_address_after_a_daemon_restart(veths):
    address = veths.attach(WEB, "web").endpoint.address
    container = replace(a_container(WEB), name="web", address=address, host_name="w")
    again = VethManager(veths.folder)
    again.is_ready = True
    again.sync_with_containers([container])
    assert [each.address for each in again.endpoints] == [address]
    assert again.attach(a_replica("web/new.1"), "new").endpoint.address != address
    assert (veths.folder / "web" / "hosts").exists()


def test_attach_fails_if_the_files_cannot_be_written(veths):
    veths.folder.write_text("in the way")
    with pytest.raises(StoreError, match="cannot prepare the network of web"):
        veths.attach(WEB, "web")


def test_no_veth_before_the_firewall_is_ready_or_without_a_network(tmp_path):
    veths = VethManager(tmp_path)
    assert veths.attach(WEB, "web") is None
    veths.is_ready = True
    alone = a_replica(workload=a_workload(network="none"))
    assert veths.attach(alone, "web") is None


def test_no_veth_while_another_firewall_blocks_it(veths):
    veths.is_blocked = True
    assert veths.attach(WEB, "web") is None


def test_host_network_container_gets_no_address(veths):
    host = a_replica(workload=a_workload(network="host"))
    assert veths.attach(host, "web").endpoint.address == ""
