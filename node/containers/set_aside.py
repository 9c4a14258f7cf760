"""The label that says where a diverged volume came from. Release 0.3.0 wrote none."""

from collections.abc import Mapping

import msgspec
from msgspec import Struct

from edge.util import decoding

LABEL = "tutti.set-aside"


class Tail(Struct, frozen=True):
    """Describes a *tail*: a former primary's volume, set aside after a failover.

    It differs from the new primary's data only by the last writes, which were not yet replicated.
    """

    id: str
    number: int
    """Counts the device's tails."""
    lag: int
    """With ``since``: as in `edge.model.replication.TailStatus`."""
    since: int


class SetAside(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The origin of a diverged volume."""

    volume: str
    """The name that it had."""
    group: str
    """The same for all volumes of a unit that were set aside together."""
    reason: str
    empty: tuple[str, ...] = ()
    """The unit's volumes that were not set aside, because they had no files."""
    is_partial: bool = False
    """Whether the unit's other volumes stayed in use, as in the restore of one volume."""
    seed: str = ""
    """With the fields below: as in `node.replication.model.models.VolumeSpec`."""
    slot: str = ""
    path: str = ""
    revision: int = 0
    tail: Tail | None = None
    is_replaced: bool = False
    """Whether an operator replaced this data. If not, and without ``tail``, it is a fork."""

    @property
    def labels(self) -> dict[str, str]:
        return {LABEL: msgspec.json.encode(self).decode()}


def read_label(labels: Mapping[str, str] | None) -> SetAside | None:
    """Return the origin in a volume's labels, if they have one."""
    return decoding.try_decode((labels or {}).get(LABEL, ""), SetAside)
