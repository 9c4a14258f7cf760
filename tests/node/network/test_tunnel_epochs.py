"""When a device announces a new tunnel epoch, and when its peers act on one."""

from netmesh.view import MeshView
from node.network.tunnel_epochs import EPOCH_GOSSIP_KEY, TunnelEpochs


def test_new_interface_gets_one_epoch_even_if_creating_it_keeps_failing():
    epochs = TunnelEpochs()
    due = [epochs.needs_new_epoch(0.0, has_interface=e) for e in (False, False, True, False)]
    assert due == [True, False, False, True]


def test_only_a_clock_that_goes_back_needs_an_epoch_for_an_existing_interface():
    epochs = TunnelEpochs()
    offsets = (1000.0, 999.9, 5000.0, 1000.0, 1000.0)
    due = [epochs.needs_new_epoch(each, has_interface=True) for each in offsets]
    assert due == [False, False, False, True, False]


def test_each_epoch_of_a_peer_is_reported_once():
    epochs = TunnelEpochs()
    gossip = [{EPOCH_GOSSIP_KEY: each} if each else {} for each in (b"a", b"a", b"", b"a", b"b")]
    changes = [epochs.take_changes(MeshView(at=0.0, gossip={"d": each})) for each in gossip]
    assert changes == [{"d": True}, {}, {}, {}, {"d": False}]
