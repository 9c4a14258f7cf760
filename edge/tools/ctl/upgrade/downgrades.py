"""Refuses a downgrade while an order or a layout switch is in force, or a device is encrypted.

UNTIL 0.8.0: release 0.6.0 supports none of these.
"""

from collections.abc import Iterable, Iterator

from edge.api.deployments import Status
from edge.api.nodes import NodeRow
from edge.documents import schemas
from edge.documents.upgrades import Release
from edge.encryption.labels import is_encrypted
from edge.errors import ConfigError
from edge.model.switches import BLOCKED, SWITCHING
from edge.tools.ctl.fleet.fleet import Fleet
from edge.trust import Ledger
from edge.util.text_utils import join_truncated


def check_downgrade(fleet: Fleet, schema: int, problem: str) -> None:
    """Raise `ConfigError` if a release with this schema would ignore an order or a switch."""
    if not 0 < schema <= schemas.OLDEST_SCHEMA:
        return
    ledger = fleet.snapshot.documents("deployment/", "stop/")
    statuses = filter(None, (fleet.hub.status(name)[0] for name in sorted(ledger.deployments)))
    if ignored := next(find_ignored(ledger, statuses), ""):
        raise ConfigError(f"{problem}: the older release would ignore {ignored}")


def check_encrypted_devices(release: Release, nodes: Iterable[NodeRow]) -> None:
    """Raise `ConfigError` if a release could neither start on encrypted devices nor unlock them."""
    names = [each.name for each in nodes if is_encrypted(each.labels) and each.state != "revoked"]
    if names and 0 < release.schema <= schemas.OLDEST_SCHEMA:
        problem = f"it cannot open or unlock the encrypted devices {join_truncated(names)}"
        advice = "first replace them with `edgectl node replace NAME --no-encrypt`"
        raise ConfigError(f"cannot install {release.version}: {problem}; {advice}")


def find_ignored(ledger: Ledger, statuses: Iterable[Status]) -> Iterator[str]:
    """Describe what release 0.6.0 would ignore, each with its remedy."""
    ordered = sorted(
        name
        for name, newest in ledger.deployments.items()
        if (order := ledger.fleet_order(name)) and not order.is_empty
        if order.applies_to(newest.version)
    )
    if names := join_truncated(ordered):
        yield f"`edgectl stop` or `scale` of {names}; first deploy again, which ends both"
    holds = (f"{name} at {site}" for name, sites in ledger.holds.items() for site in sites)
    if names := join_truncated(holds):
        yield f"the hold of {names}; first end it with `edgectl rollout hold --off`"
    switching = (
        f"{status.name} at {row.site}"
        for status in statuses
        for row in status.switches
        if row.code in {SWITCHING, BLOCKED}
    )
    if names := join_truncated(switching):
        yield f"the unfinished layout switch of {names}; see `edgectl status` for what it waits for"
