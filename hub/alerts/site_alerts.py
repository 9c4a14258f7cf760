"""Keeps separate alerts for each site that has its own dashboard link or alert receiver.

The fleet's alerts group several sites into one text. So each of these sites runs the lifecycle by
itself, on the problems of `hub.alerts.site_problems`.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.api.alerts import AlertRow, Alerts
from edge.health import FleetRows
from edge.health.rows import SeriesExcursion
from edge.util import decoding
from hub.alerts import finished_excursions, lifecycle, storage
from hub.alerts.lifecycle import AlertState
from hub.alerts.models import Alert, AlertList, DetectedProblem

DB_KEY_PREFIX = "site-alerts/"
"""With a site's name, the key of its alerts in the database's metadata."""
ENDED_ALERTS_MAX = 10
"""For each site. Few, because a fleet may have a thousand sites with links."""


class SiteAlerts(Struct, kw_only=True):
    """The alert state of each site that has a link or a receiver."""

    states: dict[str, AlertState] = field(default_factory=dict)
    unsaved: set[str] = field(default_factory=set)
    _loaded: set[str] = field(default_factory=set)

    def track(self, sites: Collection[str], read_stored: Callable[[str], str]) -> None:
        """Set the sites to track. ``read_stored`` loads a site's alerts from the database."""
        for site in self.states.keys() - set(sites):
            del self.states[site]
            self.unsaved.add(site)
        for site in set(sites) - self.states.keys():
            alerts = AlertList()
            if site not in self._loaded:
                with suppress(*decoding.DECODE_ERRORS):  # then its problems notify again
                    alerts = storage.decode_alerts(read_stored(DB_KEY_PREFIX + site) or "{}")
            self._loaded.add(site)
            self.states[site] = AlertState(alerts=alerts)

    def update(
        self,
        site: str,
        problems: Iterable[DetectedProblem],
        excursions: list[SeriesExcursion],
        rows: FleetRows,
    ) -> AlertList:
        """Update one site's alerts from its current problems, and return those alerts.

        The result includes the alerts that have just ended. ``excursions`` are the site's periods
        beyond a sensor's limit. One that was over before an alert could start is added as an ended
        alert.
        """
        before = self.states[site]
        state = lifecycle.update_alerts(before, tuple(problems), rows.now)
        alerts = state.alerts
        if excursions:  # the fleet's alerts mark them as notified, in the same evaluation
            own_rows = replace(rows, excursions=excursions)
            alerts, _ = finished_excursions.report_excursions(alerts, own_rows)
        over = tuple(each for each in alerts.ended if not each.is_superseded)
        kept = replace(alerts, ended=over[:ENDED_ALERTS_MAX])
        self.states[site] = replace(state, alerts=kept)
        if kept != before.alerts:
            self.unsaved.add(site)
        return alerts

    def encode_unsaved(self) -> dict[str, str]:
        """Return the database entries of the sites whose alerts have changed."""
        states = ((site, self.states.get(site, AlertState())) for site in sorted(self.unsaved))
        return {DB_KEY_PREFIX + site: storage.encode_alerts(each.alerts) for site, each in states}

    def rows(self, site: str) -> Alerts:
        alerts = self.states[site].alerts
        return Alerts(
            alerts=tuple(each.row for each in alerts.open),
            ended=tuple(each.row for each in alerts.ended),
        )

    def firing(self, sites: Iterable[str]) -> list[AlertRow]:
        """Return the active alerts that the receivers of these sites have been notified of."""
        known = ((site, self.states[site].alerts) for site in sites if site in self.states)
        return [notification_row(e, site) for site, own in known for e in own.open if e.is_told]


def notification_row(alert: Alert, site: str) -> AlertRow:
    """Return a site's alert for a notification, with the site added to its ID and text."""
    row = alert.row
    text = f"{site}: {row.text.removeprefix(f'{site}: ')}"
    return replace(row, id=f"{row.id}-{site}", text=text, sites=(site,))
