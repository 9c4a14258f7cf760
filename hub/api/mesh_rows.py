"""Builds the API rows that show which devices can reach each other."""

from edge.api.nodes import NeighbourRow
from hub.store.state import FleetView


def mesh_connectivity_rows(view: FleetView, site: str = "") -> tuple[NeighbourRow, ...]:
    """Return which devices can reach each other, at one site or at all, sorted by name."""
    return tuple(
        NeighbourRow(
            node=name,
            peer=peer.name,
            site=device.site,
            state=peer.state,
            path=peer.path,
            has_hub=peer.has_hub,
            reason=peer.reason,
            at=device.latest.received_at,
        )
        for name, device in sorted(view.statuses.items())
        if device.latest and site in {"", device.site} and not device.is_revoked
        for peer in sorted(device.latest.report.neighbours, key=lambda e: e.name)
    )
