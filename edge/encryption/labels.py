"""The device labels that record encryption. Only a join token sets them, and they never change."""

from collections.abc import Mapping

ENCRYPTED_LABEL = "tutti.encrypted"
UNLOCK_NEIGHBOUR_LABEL = "tutti.unlock-neighbour"
"""Names a device that may unlock this one even while it is locked or plain, or `ANY_NEIGHBOUR`."""
UNLOCK_HUB_LABEL = "tutti.unlock-hub"
"""With `ANYWHERE`, the hub unlocks the device at any address."""
ENCRYPTION_LABELS = (ENCRYPTED_LABEL, UNLOCK_NEIGHBOUR_LABEL, UNLOCK_HUB_LABEL)
ANY_NEIGHBOUR = "any"
ANYWHERE = "anywhere"


def is_encrypted(labels: Mapping[str, str]) -> bool:
    """Return whether a device or join token with these labels is encrypted."""
    return labels.get(ENCRYPTED_LABEL) == "true"
