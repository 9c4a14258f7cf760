"""A site of approved devices with key slots, for the pure rules of unlocking."""

from collections.abc import Mapping

from edge import sealing
from edge.encryption import labels, slots, unlockers
from edge.encryption.slots import SlotFile
from edge.encryption.unlockers import HubRoute
from edge.trust import Ledger
from tests.support import builders as a

N1, N2, N3 = (a.Device(name) for name in ("n1", "n2", "n3"))
DISK_KEY = bytes(range(64))
SHOP, THIEF = "198.51.100.7", "203.0.113.66"
DEFAULT = labels.encryption_labels()
OFFLINE = labels.encryption_labels(offline_neighbour=labels.ANY_NEIGHBOUR)
ANYWHERE = labels.encryption_labels(from_anywhere=True)
HUB_KEYS = {sealing.exchange_of(a.HUB.public): a.HUB}


def site(me: a.Device, *more: bytes, **chosen: Mapping[str, str] | None) -> Ledger:
    """Return a device's ledger. ``chosen`` has other labels by name; None means unapproved."""
    envelopes = [a.signed(a.trusted())]
    for device in (N1, N2, N3):
        own = chosen.get(device.name, DEFAULT)
        token = a.voucher(device.name, labels=dict(DEFAULT if own is None else own))
        member = a.member(device, voucher=token.id)
        envelopes += [
            a.signed(token),
            a.signed(member, a.signing_key(f"join {token.id}"), device.sign),
        ]
        if own is not None:
            envelopes.append(a.signed(a.node(device, member=a.digest(member), labels=dict(own))))
    return a.ledger_of([*envelopes, *more], me=me.id)


def route(address: str = SHOP, hub: str = "192.0.2.1", **changes) -> HubRoute:
    networks = ("192.168.1.11/24", "2001:db8:7:1::11/64")
    return HubRoute(address=address, hub_addresses=(hub,), local_networks=networks, **changes)


def slots_of(ledger: Ledger, hub_route: HubRoute | None = None, stored=None) -> SlotFile:
    """Return the slots that the device ``ledger.me`` keeps after a check of its route."""
    own = ledger.word_on(ledger.me).labels
    stored = unlockers.record_route(stored or SlotFile(), hub_route or route(), own)
    wanted = unlockers.choose_unlockers(ledger, own, stored)
    return slots.update_slots(stored, wanted, DISK_KEY, ledger.me)


def slot_for(stored: SlotFile, name: str) -> slots.KeySlot:
    (slot,) = (each for each in stored.slots if each.unlocker.name == name)
    return slot
