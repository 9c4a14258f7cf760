"""The events of the soak test, and their seeded random sequence.

To add an event, write a function that takes the session and a target, and list it in `KINDS`.
The runner waits for the application to recover after each event, and audits its data.
"""

import random
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from tests.soak import checks, images, takeovers, transfers
from tests.soak.application import FAILOVER_AFTER, NAMES, Settings
from tests.soak.observations import MESSAGES, Audit
from tests.soak.session import Session, SoakError
from tests.support.shop_example import BAD_VERSION

SHORT_OUTAGE = 3.0
"""Seconds without link or power: long enough for the other devices to start a failover.

The database's standby waits longer, so the database must lose nothing.
"""
STALLS = (1.5, 3.0, 2.0)
"""Seconds. On Wi-Fi, one stall is usually followed by others."""
STALL_INTERVAL = 3.0
LONG_FAILOVER_AFTER = 3600
ALERT_TIMEOUT = 30.0
RESET_FROM_AGE = 20.0
"""Seconds after which the neighbours know of a connection to the floating address, and reset it."""
DEVICES = ("db", "broker", "other")
"""Devices are named by what they run, so that a list of events means the same in every run."""
PARTS = ("db", "broker", "shop")
EVENTS_PER_LONG_OUTAGE = 75


def update(session: Session, target: str) -> None:
    """Deploy the next image of the web service, or change a variable of the target."""
    if target == "web":
        versions = images.APP_VERSIONS
        following = versions[versions.index(session.settings["shop"].version) - 1]
        session.deploy("shop", version=following)
    elif target == "db":
        deployment = session.db_deployment
        session.deploy(deployment, db_build=session.settings[deployment].db_build + 1)
    else:
        session.deploy(target, build=session.settings[target].build + 1)


def bad_update(session: Session, target: str) -> None:
    """Deploy a service that crashes or a migration that fails, then correct the mistake."""
    if target == "web":
        session.deploy_broken("shop", version=BAD_VERSION)
        session.settle()  # on the previous revision
        update(session, target)
    else:
        session.deploy_broken(session.db_deployment, is_broken=True)
        session.deploy(session.db_deployment)


def rollback(session: Session, target: str) -> None:
    """Return to the newest revision in which the target differs, and that the hub keeps."""
    deployment = session.parts[target].partition("/")[0]

    def differs(settings: Settings) -> bool:
        current = session.settings[deployment]
        return settings.db_build != current.db_build if target == "db" else settings != current

    def find_candidates() -> list[tuple[int, Settings]]:
        kept = {row["version"] for row in session.query("rollout", "history", deployment)}
        return [e for e in session.history[deployment] if e[0] in kept and differs(e[1])]

    while not (candidates := find_candidates()):
        update(session, target)
    revision, settings = candidates[-1]
    session.change("rollout", "undo", deployment, f"--to={revision}")
    session.settings[deployment] = settings


def scale(session: Session, replicas: str) -> None:
    """Scale the web service; to two replicas if it already has that many."""
    workload = f"shop/{session.settings['shop'].name}"
    slots = [slot for _, slot in checks.running_servers(session.seen) if slot.startswith(workload)]
    session.change("scale", workload, "2" if len(slots) == int(replicas) else replicas)


def stop_and_start(session: Session, target: str) -> None:
    """Stop a deployment, or the database after each workload that needs it."""
    if target == "db" and not session.is_split:
        for dependant in ("nginx", "till", session.settings["shop"].name, "migrate", "backup"):
            session.change("stop", f"shop/{dependant}")
    session.change("stop", session.parts[target])
    session.change("start", session.parts[target].partition("/")[0])


def rename(session: Session, deployment: str) -> None:
    """Rename the broker, which has a volume, or the web service, which nginx calls."""
    (name,) = set(NAMES[deployment]) - {session.settings[deployment].name}
    session.deploy(deployment, name=name)


def rotate_secret(session: Session, _: str) -> None:
    """Change the database's password, and wait until every server that has it was replaced."""
    since = time.monotonic()
    session.set_password(secrets.token_hex(8), "--wait", session.timeout_option)
    workloads = ("db/db.", "shop/db~", f"shop/{session.settings['shop'].name}~")

    def is_rotated() -> bool:
        reports = [each for each in session.seen.reports if each.slot.startswith(workloads)]
        started = {each.slot for each in reports if each.kind == "started" and each.at > since}
        running = {slot for _, slot in checks.running_servers(session.seen)}
        return bool(started) and {s for s in running if s.startswith(workloads)} <= started

    session.wait(is_rotated, "the servers to restart with the new password")


def drain(session: Session, role: str) -> None:
    """Drain a device and uncordon it. The database and the broker take their data along."""
    device = session.find_device(role)
    _drain(session, device)
    if device in {session.find_device("db"), session.find_device("broker")}:
        raise SoakError(f"the drain of {device} succeeded, but a replica with data is still there")
    session.edgectl("node", "uncordon", device)


def move(session: Session, role: str) -> None:
    """Move the database or the broker to the next device, which may already have the other."""
    devices = list(session.fleet.devices)
    target = devices[devices.index(session.find_device(role)) - 1]
    session.edgectl("move", session.parts[role], f"--to={target}", session.timeout_option)
    if (device := session.find_device(role)) != target:
        raise SoakError(f"the move of {role} to {target} succeeded, but it is on {device}")


def drain_leaving_data(session: Session, _: str) -> None:
    """Move the broker away from its data, expect an alert, and follow the alert's advice.

    If the database is on the same device, it must lose nothing, because it is replicated.
    """
    home, since = session.find_device("broker"), time.monotonic()
    _drain(session, home, "--leave-data")
    missing, interim = session.find_missing(MESSAGES), session.find_device("broker")
    deadline = time.monotonic() + ALERT_TIMEOUT * session.fleet.slowdown
    session.wait(
        lambda: "data-left-behind" in session.alerts() or time.monotonic() > deadline, "an alert"
    )
    session.seen.audits.append(Audit(MESSAGES, missing, is_displaced=True, alerts=session.alerts()))
    session.check()
    session.edgectl("node", "uncordon", home)
    session.change("volumes", "reattach", f"broker/data@{home}", "--yes", "--leave-data")
    remove = ("volumes", "remove", f"broker/data@{interim}", "--yes")
    session.wait(lambda: not session.fleet.edgectl(*remove).returncode, "the volume to be unused")
    written = checks.acknowledged(session.seen, MESSAGES)
    session.discarded |= {each.key for each in written if each.ended_at > since} - missing


def restart_daemon(session: Session, role: str) -> None:
    device = session.find_device(role)
    session.fleet.restart_daemon(device)
    _wait_for_devices(session, device)


def restart_hub(session: Session, _: str) -> None:
    session.fleet.restart_hub()
    _wait_for_devices(session, *session.fleet.devices)


def break_link(session: Session, role: str) -> None:
    device = session.find_device(role)
    _disconnect(session, device, partial(session.fleet.set_link, is_up=False))
    time.sleep(SHORT_OUTAGE)
    session.fleet.set_link(device, is_up=True)
    _wait_for_devices(session, device)


def stall_link(session: Session, role: str) -> None:
    device = session.find_device(role)
    for seconds in STALLS:
        _disconnect(session, device, partial(session.fleet.stall_link, seconds=seconds))
        time.sleep(seconds + STALL_INTERVAL)
    _wait_for_devices(session, device)


def cut_power(session: Session, role: str) -> None:
    _cut_power(session, session.find_device(role), lambda: time.sleep(SHORT_OUTAGE))


def cut_power_of_holder(session: Session, _: str) -> None:
    """Cut the power of the floating address's holder, once all connections must be reset."""
    session.wait(
        lambda: session.clients.youngest_stream_age() > RESET_FROM_AGE, "lasting connections"
    )
    _cut_power(session, session.find_holder(), lambda: time.sleep(SHORT_OUTAGE))


def take_over(session: Session, _: str) -> None:
    """Leave the database's device off until a neighbour serves from its copy."""
    takeovers.wait_for_copy(session)
    _lose_database_device(session, session.find_device("db"), lambda: None)


def long_power_cut(session: Session, role: str) -> None:
    """Leave a device with data off until check 4 applies.

    For ``db``, the standby is first configured to wait that long, so nothing may be lost.
    """
    stay_off = partial(_wait_for_long_outage, session)
    if role == "db":
        session.deploy(session.db_deployment, failover_after=LONG_FAILOVER_AFTER)
        session.history[session.db_deployment].pop()  # a rollback must not return to it
        session.settle()
        takeovers.wait_for_copy(session)
        _cut_power(session, session.find_device(role), stay_off)
        session.settle()
        session.deploy(session.db_deployment, failover_after=FAILOVER_AFTER)
    elif (device := session.find_device(role)) == session.find_device("db"):
        takeovers.wait_for_copy(session)
        _lose_database_device(session, device, stay_off)
    else:
        _cut_power(session, device, stay_off)


def cut_power_during_transfer(session: Session, _: str) -> None:
    """Cut the power of the only device that needs an image, while it downloads the image."""
    with transfers.deploy_slowly(session, replicas=1) as transfer:
        _cut_power(session, transfer.device, transfer.confirm_interrupted)


def lose_fetching_device(session: Session, _: str) -> None:
    """Leave the device that downloads for the site off until the others run the image."""
    takeovers.wait_for_copy(session)
    database_device = session.find_device("db")
    with transfers.deploy_slowly(session, replicas=len(session.fleet.devices)) as transfer:

        def stay_off() -> None:
            transfer.confirm_interrupted()
            others = set(session.fleet.devices) - {transfer.device}
            session.wait(lambda: others <= transfers.healthy_devices(session), "another download")

        if transfer.device == database_device:
            _lose_database_device(session, transfer.device, stay_off)
        else:
            _cut_power(session, transfer.device, stay_off)


def long_bad_update(session: Session, deployment: str) -> None:
    """Leave a broker that cannot start in place until check 4 applies, then undo the update."""
    session.deploy_broken(deployment, is_broken=True)
    _wait_for_long_outage(session)
    session.change("rollout", "undo", deployment)


def spare_device(session: Session, event: str, device: str) -> None:
    """Move a deployment off ``device`` if the event would otherwise restart its daemon."""
    kind, target = parse(event)
    if kind.restarts_daemon and target != "other" and session.find_device(target) == device:
        move(session, target)
        session.settle()


def _drain(session: Session, device: str, *options: str) -> None:
    session.edgectl("node", "drain", device, "--wait", session.timeout_option, *options)
    session.settle(drained=device)


def _lose_database_device(session: Session, device: str, stay_off: Callable[[], None]) -> None:
    """Leave the device off until ``stay_off`` has returned and a neighbour has taken over."""
    lost_at = time.monotonic()

    def stay_off_until_takeover() -> None:
        off_at = time.monotonic()
        stay_off()
        takeovers.wait_for_rows(session, since=off_at)

    _cut_power(session, device, stay_off_until_takeover)
    takeovers.audit(session, device, lost_at)


def _disconnect(session: Session, device: str, disconnect: Callable[[str], None]) -> None:
    """Disconnect a device. If the address moves, end the connections too young to be reset."""
    does_address_move = len(session.fleet.devices) > 1 and session.find_holder() == device
    lost_at = time.monotonic()
    disconnect(device)
    if does_address_move:
        session.clients.drop_streams(opened_after=lost_at - RESET_FROM_AGE)


def _cut_power(session: Session, device: str, stay_off: Callable[[], None]) -> None:
    _disconnect(session, device, session.fleet.power_off)
    if len(session.fleet.devices) == 1:
        session.clients.drop_streams()  # there is no neighbour to reset them
    stay_off()
    session.seen.boots.append((device, time.monotonic()))
    session.fleet.power_on(device)
    _wait_for_devices(session, device)


def _wait_for_long_outage(session: Session) -> None:
    def is_diagnosed() -> bool:
        recent = (each for each in session.seen.diagnoses if each.at > since)
        return any(checks.is_within_long_outage(session.seen, each) for each in recent)

    since = time.monotonic()
    session.wait(
        is_diagnosed, "the clients to fail for 90 s", within=2 * checks.OUTAGE_REPORTED_AFTER
    )


def _wait_for_devices(session: Session, *devices: str) -> None:
    """Wait until the devices answer a request. The hub's view of them may be outdated."""
    for device in devices:

        def answers(device: str = device) -> bool:
            listing = session.query("volumes", "--on", device)
            return bool(listing) and "volumes" in listing and not listing["unheard"]

        session.wait(answers, f"{device} to answer edgectl")


@dataclass(frozen=True, slots=True)
class Kind:
    """A kind of event."""

    action: Callable[[Session, str], None]
    targets: tuple[str, ...] = ("",)
    """The first one is the default."""
    weight: int = 2
    """How often it occurs in each round of a random sequence."""
    is_seamless: bool = False
    """Whether clients must not notice it at all."""
    is_long_outage: bool = False
    restarts_daemon: bool = False
    """Whether it restarts edge-node on the device of its target."""


KINDS = {
    "update": Kind(update, ("web", *PARTS), weight=4),
    "bad-update": Kind(bad_update, ("web", "db")),
    "rollback": Kind(rollback, ("shop", "db", "broker")),
    "scale": Kind(scale, ("3", "1")),
    "stop-start": Kind(stop_and_start, PARTS),
    "rename": Kind(rename, tuple(NAMES)),
    "rotate-secret": Kind(rotate_secret),
    "drain": Kind(drain, DEVICES),
    "move": Kind(move, ("db", "broker")),
    "drain-leaving-data": Kind(drain_leaving_data, weight=1),
    "daemon-restart": Kind(restart_daemon, DEVICES, is_seamless=True, restarts_daemon=True),
    "hub-restart": Kind(restart_hub, is_seamless=True),
    "link-break": Kind(break_link, DEVICES),
    "link-stall": Kind(stall_link, DEVICES),
    "power-cut": Kind(cut_power, DEVICES, restarts_daemon=True),
    "holder-power-cut": Kind(cut_power_of_holder, weight=1),
    "takeover": Kind(take_over, ("db",), weight=1, restarts_daemon=True),
    "transfer-power-cut": Kind(cut_power_during_transfer, weight=1),
    "transfer-device-loss": Kind(lose_fetching_device, weight=1),
    "long-power-cut": Kind(
        long_power_cut, ("db", "broker"), weight=0, is_long_outage=True, restarts_daemon=True
    ),
    "long-bad-update": Kind(long_bad_update, ("broker",), weight=0, is_long_outage=True),
}
FIRST_HALF_ONLY = frozenset(
    {"hub-restart", "daemon-restart:other", "power-cut:other"}
    | {"holder-power-cut", "transfer-power-cut", "transfer-device-loss"}  # they can hit any device
)
"""The hub and one device then run long enough for check 5 to see a leak in their process.

The runner keeps the other restarts away from that device with `spare_device`.
"""


def parse(event: str) -> tuple[Kind, str]:
    """Return the kind and the target of ``KIND`` or ``KIND:TARGET``."""
    name, _, target = event.partition(":")
    if name not in KINDS:
        raise SoakError(f"unknown event {name!r}: use one of {', '.join(KINDS)}")
    kind = KINDS[name]
    if target and target not in kind.targets:
        raise SoakError(f"unknown target in {event!r}: use one of {kind.targets}")
    return kind, target or kind.targets[0]


def random_sequence(count: int, seed: int) -> Sequence[str]:
    """Return shuffled rounds of all kinds, with at least one long outage."""
    rng = random.Random(seed)

    def choose_target(name: str) -> str:
        return f"{name}:{rng.choice(KINDS[name].targets)}".rstrip(":")

    events: list[str] = []
    while len(events) < count:
        names = [name for name, kind in KINDS.items() for _ in range(kind.weight)]
        for event in map(choose_target, rng.sample(names, len(names))):
            if event not in FIRST_HALF_ONLY or len(events) < count / 2:
                events.append(event)
    outages = [name for name, kind in KINDS.items() if kind.is_long_outage]
    rng.shuffle(outages)
    # They are far apart, so that one's alert has resolved before the next begins.
    for number, first in enumerate(range(0, count, EVENTS_PER_LONG_OUTAGE)):
        index = first + rng.randrange(min(count - first, EVENTS_PER_LONG_OUTAGE) // 2 + 1)
        events[index] = choose_target(outages[number % len(outages)])
    return events[:count]
