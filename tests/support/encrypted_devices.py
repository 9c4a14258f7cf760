"""Enrols scripted devices with a join token for encryption."""

from edge.documents import schemas
from edge.encryption.labels import encryption_labels
from edge.model.encryption import EncryptionStatus
from tests.support import builders, offline_hub

ENCRYPTED = encryption_labels()
UNLOCKED = EncryptionStatus(has_hub=True, operators=("operator",))


def enrol(site, name, labels=ENCRYPTED, **terms):
    """Enrol a device at a `scripted_site`; it has not reported yet."""
    device = builders.Device(name)
    assert not site.hub.submit(builders.voucher(f"v-{name}", labels=labels, **terms))
    member = builders.member(device, voucher=f"v-{name}")
    assert not site.hub.submit(member, builders.signing_key(f"join v-{name}"), device.sign)
    return device


def report(site, device, encryption=UNLOCKED, schema=schemas.NEWEST_SCHEMA, **fields):
    async def deliver():
        offline_hub.report(
            site.hub.writer,
            device,
            next(site.sequence),
            encryption=encryption,
            schemas=schemas.encode_capabilities(schema, "0.7.0", site.features),
            **fields,
        )
        await site.hub.writer.run_scheduler()

    site.hub.run(deliver())


def add_approved(site, name, labels=ENCRYPTED):
    device = enrol(site, name, labels)
    report(site, device)
    assert site.run(f"node approve {name}") == 0
    return device
