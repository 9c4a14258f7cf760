"""Asks several devices how they are, a few at a time and not for long."""

from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait

import msgspec
from msgspec import Struct

from edge.api.nodes import NodeRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.remote import calling
from edge.errors import EdgeError, WireError
from edge.model import MIB, Value
from edge.remote.bodies import Describe

DEVICES_MAX = 20
"""Devices that are asked when nobody names any: a report that somebody can read."""
AT_ONCE = 5
WITHIN = 60.0
"""Seconds for all of them: the rest is then as good as unreachable."""
EVENTS = 200
SIZE_MAX = 2 * MIB
"""Bytes of one answer: a device with a hundred containers tells a tenth of it."""


class Inquiry(Struct, frozen=True, kw_only=True):
    """What devices told of themselves, and why others did not."""

    told: Mapping[str, object]
    missing: Mapping[str, str]


def chosen(rows: Iterable[NodeRow]) -> tuple[str, ...]:
    """Return the devices to ask: who can be heard, and of those the unwell first."""
    known = [row for row in rows if row.state != "revoked"]
    known.sort(key=lambda row: (not row.reporting, row.state == "ready", row.name))
    return tuple(row.name for row in known)


def ask(opened: Fleet, named: Collection[str]) -> Inquiry:
    """Return what devices say of themselves: those that are named, or a few."""
    missing: dict[str, str] = {}
    names = tuple(named) or chosen(opened.hub.nodes())
    if not named and (more := len(names) - DEVICES_MAX) > 0:
        names = names[:DEVICES_MAX]
        missing["the others"] = f"{more} were not asked; name those you want to hear"
    found = ask_each(opened, names, "describe", Describe(events=EVENTS), WITHIN)
    return Inquiry(told=found.told, missing={**missing, **found.missing})


def ask_each(
    opened: Fleet,
    names: Iterable[str],
    call: str,
    body: Value,
    within: float | None = None,
) -> Inquiry:
    """Return the JSON with which devices answer a call; ``within`` is for them all."""
    told: dict[str, object] = {}
    missing: dict[str, str] = {}
    # Threads ask neither a person for a passphrase nor the hub for keys of devices.
    _ = opened.operator
    pool = ThreadPoolExecutor(AT_ONCE, "inquiry")
    asked: dict[Future[object], str] = {}
    for name in names:
        try:
            calling.device(opened, name)
        except EdgeError as error:
            missing[name] = str(error)
        else:
            asked[pool.submit(_answer, opened, name, call, body)] = name
    done, late = wait(asked, within)
    pool.shutdown(wait=False, cancel_futures=True)
    missing |= {asked[each]: f"it did not answer in {within:g} s" for each in late}
    for each in done:
        name = asked[each]
        try:
            told[name] = each.result()
        except EdgeError as error:
            missing[name] = str(error)
    return Inquiry(told=dict(sorted(told.items())), missing=missing)


def _answer(opened: Fleet, name: str, call: str, body: Value) -> object:
    said = b""
    try:
        with calling.call(opened, name, call, body) as stream:
            while (piece := stream.take(WITHIN)) is not None:
                said += piece
                if len(said) > SIZE_MAX:
                    raise WireError(f"it told more than {SIZE_MAX // MIB} MiB")
        return msgspec.json.decode(said)
    except TimeoutError as error:
        raise WireError(f"it said nothing more for {WITHIN:g} s") from error
    except (msgspec.MsgspecError, RecursionError) as error:
        raise WireError(f"cannot read what it told: {error}") from error
