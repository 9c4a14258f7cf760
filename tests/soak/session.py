"""The running application, and the operations from which events are built."""

import json
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from tests.soak import application, checks, clients
from tests.soak.fleet import Fleet
from tests.soak.observations import MESSAGES, ROWS, Audit, Diagnosis, Observations, Placement

TIMEOUT = 120.0
"""Seconds for a command, or for the application to recover. Check 4 applies after 90."""
POLL_INTERVAL = 0.2
DIAGNOSIS_INTERVAL = 5.0
FAILED_ROLLOUT = 6


class SoakError(AssertionError):
    """A check failed, a command failed, or the application did not recover."""


class Session:
    """Operates the application on a fleet, and runs the checks whenever it waits."""

    def __init__(
        self, fleet: Fleet, seen: Observations, report_port: int, *, is_split: bool
    ) -> None:
        self.fleet, self.seen, self._report_port = fleet, seen, report_port
        self.clients = clients.Clients(fleet, seen)
        self.is_split = is_split
        self.db_deployment = "db" if is_split else "shop"
        self.parts = {"db": "db" if is_split else "shop/db", "broker": "broker", "shop": "shop"}
        """An event's target → its name in commands."""
        self.settings = application.initial_settings(is_split=is_split)
        """What each deployment should be running."""
        self.history: dict[str, list[tuple[int, application.Settings]]] = {}
        """Each deployment's successful revisions, oldest first."""
        self.discarded: set[str] = set()
        """The messages in volumes that the operator has deleted."""
        self.diverged: set[str] = set()
        """The volumes that takeovers have left behind. Nobody removes them."""
        self.last_lag_event = 0
        """The ID of the last event about the previous takeover of the database."""
        self.timeout_option = f"--timeout={TIMEOUT * fleet.slowdown:.0f}s"
        self._checks = checks.CHECKS[:-1]  # growth shows only at the end
        sites = {row["name"]: row["site"] for row in self.query("get", "nodes")}
        self.site = sites[fleet.devices[0]]

    def edgectl(self, *arguments: str, stdin: str = "", codes: tuple[int, ...] = (0,)) -> str:
        """Run edgectl, which must exit with one of ``codes``; return its stdout."""
        done = self.fleet.edgectl(*arguments, stdin=stdin)
        if done.returncode not in codes:
            command = " ".join(("edgectl", *arguments))
            output = done.stderr + done.stdout
            raise SoakError(f"{command} exited with {done.returncode}, not {codes}:\n{output}")
        return done.stdout

    def change(self, *arguments: str, codes: tuple[int, ...] = (0,)) -> str:
        """Run a command that signs a revision and waits for it."""
        return self.edgectl(*arguments, "--yes", self.timeout_option, codes=codes)

    def query(self, *arguments: str) -> Any:
        """Return the JSON output of a command, or None if there is none."""
        output = self.fleet.edgectl(*arguments, "-o", "json").stdout
        return json.loads(output) if output.strip() else None

    def deploy(self, deployment: str, **changes: Any) -> None:
        """Deploy with changed settings, which must succeed."""
        settings = replace(self.settings[deployment], **changes)
        output = self.change("deploy", self._manifest(deployment, settings), "-o", "json")
        self.settings[deployment] = settings
        self.history.setdefault(deployment, []).append((json.loads(output)["version"], settings))

    def deploy_broken(self, deployment: str, **changes: Any) -> None:
        """Deploy with changed settings, which must fail."""
        settings = replace(self.settings[deployment], **changes)
        self.change("deploy", self._manifest(deployment, settings), codes=(FAILED_ROLLOUT,))

    def set_password(self, password: str, *options: str) -> None:
        """Set the database's password in each deployment that uses it."""
        command = ("secret", "set", "--from-file=-", "--yes", *options)
        if self.is_split:
            self.edgectl(*command, "db/db-password", stdin=password)
        self.edgectl(*command, "shop/db-password", f"--site={self.site}", stdin=password)

    def find_device(self, role: str) -> str:
        """Return the device of ``db`` or ``broker``, or for ``other`` one that has neither."""
        rows = self.wait(lambda: self.query("ps"), "edgectl ps to answer")
        hosts = {row["deployment"]: row["node"] for row in rows}
        hosts |= {row["workload"]: row["node"] for row in rows}
        if role != "other":
            return hosts[role]
        return min(self.fleet.devices, key=lambda name: name in {hosts["db"], hosts["broker"]})

    def find_holder(self) -> str:
        """Return the device that holds the floating address."""
        return self.wait(
            lambda: (self.query("site", "address", self.site) or {}).get("holder"),
            "a device to hold the floating address",
        )

    def wait(self, condition: Callable[[], Any], what: str, within: float = TIMEOUT) -> Any:
        """Run the checks until ``condition`` returns a true value, and return that."""
        started_at = time.monotonic()
        while True:
            polled_at = time.monotonic()
            result = condition()
            if checks.outage_length(self.seen, polled_at) >= checks.OUTAGE_REPORTED_AFTER:
                self.diagnose()
            self.check()
            if result:
                return result
            waited = time.monotonic() - started_at
            if waited > within * self.fleet.slowdown:
                raise SoakError(f"waited {waited:.0f} s for {what}")
            # Polls cost CPU time, so they slow down as the wait gets longer.
            time.sleep(min(max(POLL_INTERVAL, waited / 10), 2.0))

    def check(self) -> None:
        """Raise `SoakError` if the observations so far violate one of the checks 1 to 4."""
        if violations := checks.violations(self.seen, self._checks):
            raise SoakError("\n".join(violations))

    def skip_alert_check(self) -> None:
        """Leave out check 4, as runs without a long outage do."""
        self._checks = tuple(each for each in self._checks if each is not checks.check_alerts)

    def diagnose(self) -> Diagnosis:
        """Record what doctor and the alerts report, unless that was done a moment ago."""
        now, diagnoses = time.monotonic(), self.seen.diagnoses
        if not diagnoses or now - diagnoses[-1].at >= DIAGNOSIS_INTERVAL:
            findings = self.query("doctor") or ()
            problems = tuple(each["text"] for each in findings if each["level"] == "problem")
            diagnoses.append(Diagnosis(now, problems, self.alerts(), time.monotonic() - now))
        return diagnoses[-1]

    def alerts(self) -> tuple[str, ...]:
        """Return the kinds of the active alerts."""
        return tuple(alert["kind"] for alert in self.query("alerts") or ())

    def settle(self, drained: str = "") -> None:
        """Wait until all replicas are healthy and every client has worked again.

        The till of a ``drained`` device cannot move, so it may be unscheduled.
        """
        since, pending = time.monotonic(), []

        def is_settled() -> bool:
            pending[:] = self._pending_clients(since)
            # `ps` costs more than the clients. The checks need it only if they stay silent.
            if not pending or time.monotonic() - since > DIAGNOSIS_INTERVAL:
                pending.extend(self._pending_replicas(drained))
            return not pending

        try:
            self.wait(is_settled, "the application to recover")
        except SoakError as failure:
            raise SoakError("\n  ".join((str(failure), *pending))) from None
        finally:
            self.seen.placements.clear()

    def find_missing(self, store: str) -> frozenset[str]:
        """Read all rows or messages back; return the acknowledged ones that are not there."""
        expected = {attempt.key for attempt in checks.acknowledged(self.seen, store)}
        if store == MESSAGES:
            expected -= self.discarded

        def read() -> list[set[str]]:
            with suppress(*clients.ERRORS):
                return [self.clients.read_back(store)]
            return []

        return frozenset(expected - self.wait(read, f"the {store} to be readable")[0])

    def audit(self) -> None:
        """Check that every acknowledged row and message can be read."""
        self.seen.audits += [Audit(store, self.find_missing(store)) for store in (ROWS, MESSAGES)]
        self.check()

    def _manifest(self, deployment: str, settings: application.Settings) -> str:
        return str(application.write_manifest(self.fleet, self._report_port, deployment, settings))

    def _pending_clients(self, since: float) -> list[str]:
        pending = []
        for (work, client), attempts in self.seen.attempts.items():
            last = attempts[-1] if attempts else None
            if last is None or last.error or last.started_at < since:
                pending.append(f"{work} of {client}: {last or 'no answer yet'}")
            elif work == ROWS and last.reply != self.settings["shop"].version:
                pending.append(f"{work} of {client}: version {last.reply} answers")
        streams = [each for each in self.seen.connections if each.ended_at is None]
        silent = set(self.clients.names) - {e.client for e in streams if e.last_data_at > since}
        return [*pending, *(f"the stream of {client} is silent" for client in sorted(silent))]

    def _pending_replicas(self, drained: str) -> list[str]:
        rows = self.query("ps") or []
        rows = [row for row in rows if row["node"] or row["replica"] != f"till@{drained}"]
        pending = [
            f"{row['deployment']}/{row['replica']} is {row['state']}: {row.get('reason', '')}"
            for row in rows
            if not row["healthy"] and row["workload"] != "backup"  # it runs again in a minute
        ]
        if not rows:
            pending.append("edgectl ps shows no replicas")
        group_devices = {row["node"] for row in rows if row["deployment"] == "db"}
        if len(group_devices) > 1:
            pending.append(f"db has `together`, but is on {sorted(group_devices)}")
        servers = sorted(
            (row["node"], f"{row['deployment']}/{row['replica']}")
            for row in rows
            # Only the application's servers report their starts and stops.
            if not pending and not row.get("job") and row["deployment"] in self.settings
        )
        self.seen.placements.append(Placement(time.monotonic(), tuple(servers) or None))
        running = checks.running_servers(self.seen)
        if not pending and running != Counter(servers):
            pending.append(f"ps shows {servers}, but these run: {sorted(running.elements())}")
        return pending
