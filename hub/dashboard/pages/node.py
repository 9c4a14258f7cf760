"""A device's page: where its work is, who says so, what to do, what it is."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from edge.api.nodes import NodeRow
from edge.legible import counted, few
from edge.model import Facts
from edge.names import NodeName
from hub.api import rows
from hub.dashboard.parts import charts, happened, needs
from hub.dashboard.parts.charts import Chart
from hub.dashboard.parts.happened import Told
from hub.dashboard.parts.needs import Need, Step
from hub.dashboard.parts.settled import spelled as lasted
from hub.dashboard.parts.times import HubClock
from hub.dashboard.seen.devices import DeviceLine, sentence, shortened
from hub.dashboard.seen.picture import Picture
from hub.dashboard.seen.replicas import Replica
from hub.dashboard.seen.signs import Sign, tally

GIB = 1024**3
EVENTS_MAX = 8
TITLES = {
    "ready": "plays",
    "down": "does not play all it should",
    "dead": "is dead",
    "offline": "is silent",
    "relayed": "lost the hub",
    "cut from hub": "lost the hub",
    "partitioned": "lost the others",
    "pending": "waits to be let in",
    "drained": "is drained",
    "cordoned": "gets nothing new",
    "leaving": "said goodbye",
    "revoked": "is trusted no longer",
    "not ready": "can run nothing",
}


class Work(Struct, frozen=True, kw_only=True):
    """A replica that the device has, or had."""

    replica: Replica
    node: str
    """Where it is now, "" for nowhere."""
    where: str
    logs: str
    """The command that shows what it says."""
    unanswered: str = ""
    """For how long nobody answered, where it had to move."""


class NodePage(Struct, frozen=True, kw_only=True):
    """Everything on a device's page."""

    line: DeviceLine
    title: str
    text: Sequence[tuple[Sign, str]]
    """How its work is; the first of it with its sign."""
    reason: str
    """Who says so."""
    needs: Sequence[Need]
    """What there is to know beside that."""
    work: Sequence[Work]
    events: Sequence[Told]
    charts: Sequence[Chart]
    steps: Sequence[Step]
    pairs: Sequence[tuple[str, str]]
    fingerprint: str


def page(picture: Picture, name: str, clock: HubClock) -> NodePage | None:
    """Return the page of a device, None if there is none of that name."""
    line = picture.devices.get(name)
    if line is None:
        return None
    view = picture.rollouts.fleet
    row = rows.node(view, view.standings[NodeName(name)])
    drawn = charts.of(picture.backdrop.measurements, name, clock.now)
    return NodePage(
        line=line,
        title=f"{name} {TITLES.get(line.word, f'is {line.word}')}.",
        text=tuple(_balance(line)),
        reason=sentence(line.reason),
        needs=needs.at(picture, line.site, {name}),
        work=tuple(_work(line, _seconds(picture, line), clock)),
        events=happened.at_node(picture.backdrop.events, name, EVENTS_MAX),
        charts=drawn if any("L" in each.line for each in drawn) else (),
        steps=tuple(_steps(line, row)),
        pairs=tuple(_pairs(row, clock)),
        fingerprint=spelled(row.id),
    )


def spelled(device: str) -> str:
    """Return a device's fingerprint as its screen shows it: in groups of four."""
    digits = device.removeprefix("d-")
    return " ".join(digits[i : i + 4] for i in range(0, len(digits), 4))


def _balance(line: DeviceLine) -> Iterator[tuple[Sign, str]]:
    """Yield how many of its replicas are how, the worst first."""
    said = {"down": "down", "ok": "healthy"}
    signs = tally(each.sign for each in line.replicas)
    for sign, count in signs.items():
        word = said.get(sign) or next(e.word for e in line.replicas if e.sign == sign)
        verb = "" if word in {"alone", "waits"} else "is " if count == 1 else "are "
        yield sign, f"{counted(count, 'replica')} {verb}{word}"
    if line.moved:
        yield "ok", f"{len(line.moved)} moved to neighbours"


def _seconds(picture: Picture, line: DeviceLine) -> Mapping[str, float]:
    """Return for how long each slot that moved had no answer, as its taker says."""
    loss = next((each for each in picture.losses if each.peer == line.name), None)
    moves = loss.moves.values() if loss and line.word == "dead" else ()
    return {each.slot: each.served_after for each in moves if each.served_after}


def _work(
    line: DeviceLine, seconds: Mapping[str, float], clock: HubClock
) -> Iterator[Work]:
    for each in (*line.replicas, *line.moved):
        row = each.row
        is_here = row.node == line.name
        is_down = each.sign == "down" and line.word == "dead"
        bound = ": it belongs to this device" if each.is_bound else ""
        where = f"nowhere{bound}" if is_down else "here"
        yield Work(
            replica=each,
            node="" if is_here else row.node,
            where=where if is_here else shortened(row.node, line.site),
            logs=f"edgectl logs {each.workload}",
            unanswered=clock.ago(line.since)
            if is_down
            else lasted(seconds[row.slot])
            if row.slot in seconds
            else "",
        )


def _steps(line: DeviceLine, row: NodeRow) -> Iterator[Step]:
    """Yield what makes sense now, the likeliest first."""
    name = line.name
    if line.word == "revoked":
        return
    if line.word == "pending":
        text = "Compare its fingerprint with the one on its own screen first."
        command = f"edgectl node approve {name}"
        yield Step(name="Let it in", hint="it may run", text=text, command=command)
    if line.word in {"dead", "offline"}:
        text = "When it is back, the work that moved stays where it has run longest."
        hint = "power, network cable, its screen"
        yield Step(name="Look", hint=hint, text=text)
    if row.scheduling != "active":
        command = f"edgectl node uncordon {name}"
        yield Step(name="Use it again", hint="it may get new work", command=command)
    elif line.word != "pending":
        hint = "give it nothing new"
        command = f"edgectl node cordon {name}"
        yield Step(name="Set aside", hint=hint, command=command)
    if row.reporting and row.scheduling != "drained" and line.replicas:
        moving = sum(not each.is_bound for each in line.replicas)
        text = f"{counted(moving, 'replica')} may move; the rest stops."
        command = f"edgectl node drain {name}"
        yield Step(name="Empty it", hint="before repairs", text=text, command=command)
    sealed = counted(len(row.sealed), "secret")
    them = f" Set the {sealed} that it can read anew." if row.sealed else ""
    text = f"It is trusted no longer.{them}"
    command = f"edgectl node revoke {name}"
    yield Step(name="Replace", hint="it is gone for good", text=text, command=command)


def _pairs(row: NodeRow, clock: HubClock) -> Iterator[tuple[str, str]]:
    """Yield what the device is."""
    if row.facts:
        yield from _hardware(row.facts)
    if row.address:
        yield "Address", row.address
    labels = [f"{k}={v}" for k, v in row.labels.items() if not k.startswith("fact.")]
    if labels:
        yield "Labels", few(labels, at_most=12)
    if row.sealed:
        yield "Secrets", few(row.sealed, at_most=12)
    if row.version:
        yield "Software", f"edge-node {row.version}"
    by_token = f"by token {row.voucher}" if row.voucher else ""
    joined = clock.day(row.joined_at) if row.joined_at else ""
    if joined or by_token:
        yield "Joined", ", ".join(filter(None, (joined, by_token)))


def _hardware(facts: Facts) -> Iterator[tuple[str, str]]:
    yield "Model", ", ".join(filter(None, (facts.model, facts.architecture)))
    yield "Size", f"{counted(facts.cpus, 'core')}, {facts.memory / GIB:.1f} GiB memory"
    if facts.disk_total:
        free, total = facts.disk / GIB, facts.disk_total / GIB
        yield "Disk", f"{free:.1f} of {total:.0f} GiB free"
