"""The device labels that record a join token's choices about encryption. They never change."""

from collections.abc import Mapping

from edge.names import ENCRYPTED_LABEL, ENCRYPTION_LABELS, UNLOCK_HUB_LABEL, UNLOCK_NEIGHBOUR_LABEL

ANY_NEIGHBOUR = "any"
ANYWHERE = "anywhere"


def encryption_labels(
    *, offline_neighbour: str = "", from_anywhere: bool = False
) -> dict[str, str]:
    """Return the labels of a join token for encrypted devices."""
    labels = {ENCRYPTED_LABEL: "true"}
    if offline_neighbour:
        labels[UNLOCK_NEIGHBOUR_LABEL] = offline_neighbour
    if from_anywhere:
        labels[UNLOCK_HUB_LABEL] = ANYWHERE
    return labels


def split_labels(labels: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Return a device's ordinary labels, and those that record its encryption."""
    encryption = {key: value for key, value in labels.items() if key in ENCRYPTION_LABELS}
    return {key: value for key, value in labels.items() if key not in encryption}, encryption


def is_encrypted(labels: Mapping[str, str]) -> bool:
    return labels.get(ENCRYPTED_LABEL) == "true"


def unlocks_from_anywhere(labels: Mapping[str, str]) -> bool:
    return labels.get(UNLOCK_HUB_LABEL) == ANYWHERE


def boots_offline_with(labels: Mapping[str, str], neighbour: str) -> bool:
    """Return whether the neighbour with this name may unlock the device with its plain key."""
    return labels.get(UNLOCK_NEIGHBOUR_LABEL) in {ANY_NEIGHBOUR, neighbour}


def is_as_strict(neighbour: Mapping[str, str], own: Mapping[str, str]) -> bool:
    """Return whether a neighbour is encrypted, and has made no choice that this device has not.

    Otherwise a thief could open that neighbour first, and this device through it.
    """
    choices = (UNLOCK_NEIGHBOUR_LABEL, UNLOCK_HUB_LABEL)
    return is_encrypted(neighbour) and all(
        neighbour[each] == own.get(each) for each in choices if each in neighbour
    )
