import msgspec

from netmesh.view import MeshView, Peer
from netmesh.wire import GOSSIP_BODY_MAX
from node.floating import claims, clients
from node.network.stale_connections import Connection

ADDRESS = "192.168.100.250"


def connections(ports, caller="192.168.100.7"):
    common = {"protocol": "tcp", "destination": ADDRESS, "backend": "", "backend_port": 0}
    return {Connection(caller=caller, caller_port=each, port=1883, **common) for each in ports}


def view_with(entries):
    assert all(len(body) <= GOSSIP_BODY_MAX for body in entries.values())
    return MeshView(at=0, peers={"d": Peer(device="d", name="n2")}, gossip={"d": entries})


def received(entries):
    return set(clients.read_connections(view_with(entries), ADDRESS))


def test_only_connections_from_the_lan_that_were_seen_twice_are_listed():
    listed = clients.ClientList()
    listed.update(())
    container = connections([9], caller="240.0.0.5")
    assert not received(listed.update(connections([1, 2]) | container))
    assert received(listed.update(connections([2, 3]) | container)) == connections([2])


def test_a_restarted_daemon_lists_the_existing_connections_at_once():
    assert received(clients.ClientList().update(connections([1, 2]))) == connections([1, 2])


def test_full_list_replaces_a_closed_connection_in_one_entry():
    listed = clients.ClientList()
    everyone = connections(range(1, 301))
    listed.update(everyone)
    before = listed.update(everyone)
    after = listed.update(everyone - {received(before).pop()})
    assert len(received(before)) == len(received(after)) == 256
    assert sum(before[key] != after[key] for key in before) == 1


def test_largest_claim_fits_and_counts_only_for_its_address():
    claim = claims.AddressClaim(
        ADDRESS, (bytes(6),) * claims.MACS_MAX, penalty=claims.Penalty.LEAVING
    )
    view = view_with({claims.GOSSIP_KEY: msgspec.msgpack.encode(claim)})
    assert claims.read_claims(view, ADDRESS) == {"d": claim}
    assert not claims.read_claims(view, "192.168.100.251")


def test_malformed_entries_are_ignored():
    entries = dict.fromkeys((claims.GOSSIP_KEY, *clients.GOSSIP_KEYS), b"\x92\xa1\xff")
    assert not claims.read_claims(view_with(entries), ADDRESS)
    assert not received(entries)
