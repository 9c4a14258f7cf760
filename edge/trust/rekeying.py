"""Finds the hub keys and CAs that `edge-hub rekey` has retired, and that may have been stolen.

That command creates a CA certificate whose serial number has a fixed prefix. The certificate is in
the fleet's signed key lists, so the keys of all earlier lists can be recognised as retired. This
survives the loss of the hub's database, and needs no new field that older releases would reject.
"""

import base64
from collections.abc import Sequence

from edge.documents import Trust
from edge.trust import hubkeys

REKEYED_SERIAL_PREFIX = b"rekeyed-hub"


def count_retired_lists(chain: Sequence[Trust]) -> int:
    """Return how many of the fleet's key lists are older than the last `edge-hub rekey`."""
    cas = [hubkeys.ca_certificate(each.ca).strip() for each in chain]
    return max((cas.index(ca) for ca in set(cas) if _is_rekeyed(ca)), default=0)


def is_retired(chain: Sequence[Trust], key: str, ca: str) -> bool:
    """Return whether `edge-hub rekey` has retired this hub signing key or this CA certificate.

    ``chain`` has every version of the fleet's key list, oldest first.
    """
    retired = chain[: count_retired_lists(chain)]
    keys = {hub.key for each in retired for hub in each.hubs}
    cas = {hubkeys.ca_certificate(each.ca).strip() for each in retired}
    return key in keys or ca.strip() in cas


def _is_rekeyed(ca: str) -> bool:
    body = "".join(line for line in ca.splitlines() if not line.startswith("-"))
    try:
        return REKEYED_SERIAL_PREFIX in base64.b64decode(body)
    except ValueError:
        return False
