"""Submits a list of trusted keys that may change the fleet's root keys.

Two other things depend on the root keys, and change in the same submission: the backup of the hub's
keys is encrypted to them, and they sign the list of deploy keys and read-only operators.
"""

from msgspec.structs import replace

from edge import documents
from edge.ctl.fleet import trust_chain
from edge.ctl.fleet.fleet import Fleet
from edge.documents import Document, RestrictedKeys, Trust
from edge.documents.deploy_keys import RESTRICTED_KEYS_STREAM
from edge.errors import TrustError
from edge.sealing import SigningKey
from edge.trust import hubkeys


def sync_key_lists(fleet: Fleet) -> Trust:
    """Return the newest list of trusted keys, once both this machine and the hub have it."""
    if fleet.trusted_keys.hubs:
        fleet.snapshot.refresh()
        fleet.snapshot.trusted_keys()
        fleet.resubmit_lost_key_lists()
    return fleet.trusted_keys


def publish_key_list(
    fleet: Fleet, document: Trust, signer: SigningKey, *new_signers: SigningKey
) -> None:
    """Sign and submit the next list of trusted keys, or store it if the fleet has no hub.

    ``signer`` is a current root key. It or one of ``new_signers`` must be a root key in
    ``document``. Save new keys first: the hub may accept the list although this function raises.
    """
    signers = (signer, *new_signers)
    if not fleet.trusted_keys.hubs:
        fleet.record_in_trust_store(documents.sign(document, *signers))
        return
    drafts: tuple[Document, ...] = (document,)
    if document.root != fleet.trusted_keys.root:
        # The restricted keys go first. With both signatures they are valid before and after.
        drafts = (*_next_restricted_keys(fleet), _with_new_backup(fleet, document, signer))
    fleet.submit_signed_documents(drafts, [documents.sign(each, *signers) for each in drafts])


def _with_new_backup(fleet: Fleet, document: Trust, signer: SigningKey) -> Trust:
    """Encrypt the backup of the hub's keys to the new root keys.

    A thief could have damaged the backup, so that must not prevent a rotation.
    """
    try:
        backup = hubkeys.decrypt_hub_key_backup(document.ca, signer)
    except TrustError as error:
        fleet.ui.print_message(f"warning: {error}; run `edgectl hub adopt` to back them up again")
        return replace(document, ca=hubkeys.ca_certificate(document.ca))
    if backup is None:
        return document
    return trust_chain.with_hub_key_backup(document, backup, document.version, document.issued_at)


def _next_restricted_keys(fleet: Fleet) -> tuple[RestrictedKeys, ...]:
    """Return the unchanged list of restricted keys in its next version, if there is one."""
    fleet.snapshot.restricted_keys()
    stream = RESTRICTED_KEYS_STREAM
    if fleet.ledger.is_hidden(stream) or stream in fleet.snapshot.rejected:
        problem = "the hub's list of deploy keys and read-only operators is outdated or invalid"
        fleet.ui.print_message(f"warning: {problem}, and is not signed again; add them again")
        return ()
    version = fleet.store.next_document_version(stream)
    lists = fleet.ledger.newest(RestrictedKeys).values()
    return tuple(replace(each, version=version, issued_at=fleet.now()) for each in lists)
