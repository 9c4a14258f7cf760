"""Runs a list of events against the application on a fleet, and reports a failure."""

import math
import time
from collections.abc import Sequence

from tests.soak import checks, clients, events, images, takeovers, transfers
from tests.soak.fleet import Fleet
from tests.soak.observations import Observations
from tests.soak.session import Session, SoakError

RESOURCE_SAMPLES = 30
"""About how many are taken in a long run; each costs half a second of CPU."""
EVIDENCE = (("ps",), ("get", "nodes"), ("alerts",), ("doctor",), ("volumes",), ("events",))
EVIDENCE_LINES = 70


def run(
    fleet: Fleet, sequence: Sequence[str], *, stop_at: float = math.inf, is_split: bool = False
) -> int:
    """Deploy the application, run the events, and return how many ran.

    No event starts after the monotonic time ``stop_at``. Check 4 applies only if the sequence
    has a long outage. A `SoakError` lists the events so far and the state of the fleet.
    """
    has_long_outage = any(events.parse(each)[0].is_long_outage for each in sequence)
    seen, started = Observations(slowdown=fleet.slowdown), []
    images.push_all(fleet.registry, fleet.folder)
    with clients.collect_reports(fleet.host_address, seen) as port:
        session = Session(fleet, seen, port, is_split=is_split)
        if not has_long_outage:
            session.skip_alert_check()
        # The clients start first: a UDP sender must be heard by a receiver that comes later.
        with session.clients.running():
            try:
                if any(event.startswith("transfer-") for event in sequence):
                    transfers.upload_image(session)
                _deploy(session)
                for number, event in enumerate(sequence, start=1):
                    if time.monotonic() > stop_at:
                        break
                    started.append(event)
                    if len(sequence) >= RESOURCE_SAMPLES and number > len(sequence) / 2:
                        events.spare_device(session, event, max(fleet.devices))
                    seconds = _run_event(session, event)
                    print(f"{number:4}/{len(sequence)} {event:<24}{seconds:5.1f} s", flush=True)
                    if number % math.ceil(len(sequence) / RESOURCE_SAMPLES) == 0:
                        seen.resources.append(fleet.sample_resources())
                _finish(session, has_long_outage=has_long_outage)
            except Exception as error:
                summary = f"{error}\nevents: {','.join(started) or 'none'}"
                raise SoakError(f"{summary}\n\n{_evidence(session)}\n\n{summary}") from error
    return len(started)


def _deploy(session: Session) -> None:
    session.edgectl("node", "approve", *session.fleet.devices)  # or they get no copies
    session.edgectl("site", "address", session.site, session.fleet.floating_address)
    till = session.fleet.devices[0]
    session.edgectl("node", "label", till, "role=till")
    session.edgectl("secret", "generate", "shop/receipt-key", f"--node={till}")
    certificate = f"--from-file={session.clients.certificate}"
    session.edgectl("secret", "set", "shop/tls", f"--site={session.site}", certificate)
    session.set_password("first")
    for deployment in session.settings:
        session.deploy(deployment)
    session.settle()
    session.seen.resources.append(session.fleet.sample_resources())


def _run_event(session: Session, event: str) -> float:
    """Run an event until the application has recovered; return the seconds that it took."""
    kind, target = events.parse(event)
    started_at = time.monotonic()
    kind.action(session, target)
    session.settle()
    if kind.is_seamless:
        session.seen.seamless.append((started_at, time.monotonic()))
    session.audit()
    return time.monotonic() - started_at


def _finish(session: Session, *, has_long_outage: bool) -> None:
    """Check the backup, the quiet half of check 4, and check 5."""
    if unexpected := takeovers.new_diverged_volumes(session):
        raise SoakError(f"data has diverged without a takeover: {', '.join(unexpected)}")
    if has_long_outage:
        quiet = "doctor and the alerts to go quiet"
        session.wait(lambda: checks.is_quiet(session.diagnose()), quiet, checks.QUIET_AFTER + 20)
        runs = session.query("runs", f"{session.db_deployment}/backup")
        if not any(each["outcome"] == "done" for each in runs):
            raise SoakError(f"no scheduled backup has succeeded: {runs}")
        session.audit()
    for (owner, metric), values in sorted(checks.resource_series(session.seen).items()):
        if len(values) > len(session.seen.resources) // 3:
            print(f"{metric} of {owner}: {' '.join(map(str, values))}")
    if violations := checks.violations(session.seen, (checks.check_growth,)):
        raise SoakError("\n".join(violations))


def _evidence(session: Session) -> str:
    sections = [session.fleet.logs()]
    for command in EVIDENCE:
        done = session.fleet.edgectl(*command)
        lines = (done.stdout + done.stderr).splitlines()[-EVIDENCE_LINES:]
        sections.append("\n".join((f"--- edgectl {' '.join(command)}", *lines)))
    now = time.monotonic()
    sections.append("--- the last error of each client")
    for (work, client), attempts in session.seen.attempts.items():
        if last := next((attempt for attempt in reversed(attempts) if attempt.error), None):
            sections.append(f"{work} of {client}, {now - last.ended_at:.0f} s ago: {last.error}")
    sections.append("--- the last reports of the servers")
    for each in session.seen.reports[-20:]:
        container = f"{each.slot} on {each.device} ({each.container[:8]})"
        sections.append(f"{now - each.at:.1f} s ago: {container} {each.kind}")
    return "\n".join(sections)
