"""Sends one remote call to many devices, with limited concurrency and a timeout."""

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
"""Devices queried when none is named, to keep the report readable."""
AT_ONCE = 5
WITHIN = 60.0
"""Seconds for all devices together; the rest then count as unreachable."""
EVENTS = 200
SIZE_MAX = 2 * MIB
"""Bytes; a device with a hundred containers sends about a tenth of it."""


class Inquiry(Struct, frozen=True, kw_only=True):
    """The devices' responses, and the error of each device that gave none."""

    told: Mapping[str, object]
    missing: Mapping[str, str]


def chosen(rows: Iterable[NodeRow]) -> tuple[str, ...]:
    """Return the devices to query: online ones first, unhealthy before healthy."""
    known = [row for row in rows if row.state != "revoked"]
    known.sort(key=lambda row: (not row.reporting, row.state == "ready", row.name))
    return tuple(row.name for row in known)


def ask(fleet: Fleet, named: Collection[str]) -> Inquiry:
    """Return the self-description of the named devices, or of up to `DEVICES_MAX`."""
    skipped: dict[str, str] = {}
    names = tuple(named) or chosen(fleet.hub.nodes())
    if not named and (more := len(names) - DEVICES_MAX) > 0:
        names = names[:DEVICES_MAX]
        skipped["the others"] = f"{more} were not queried; name the ones you need"
    result = ask_each(fleet, names, "describe", Describe(events=EVENTS), WITHIN)
    return Inquiry(told=result.told, missing={**skipped, **result.missing})


def ask_each(
    fleet: Fleet,
    names: Iterable[str],
    call: str,
    body: Value,
    within: float | None = None,
) -> Inquiry:
    """Return each device's JSON response; ``within`` is the timeout for all."""
    responses: dict[str, object] = {}
    errors: dict[str, str] = {}
    # Threads must not prompt for a passphrase or fetch device keys from the hub.
    _ = fleet.operator
    pool = ThreadPoolExecutor(AT_ONCE, "inquiry")
    futures: dict[Future[object], str] = {}
    for name in names:
        try:
            calling.device(fleet, name)
        except EdgeError as error:
            errors[name] = str(error)
        else:
            futures[pool.submit(_call_device, fleet, name, call, body)] = name
    done, late = wait(futures, within)
    pool.shutdown(wait=False, cancel_futures=True)
    errors |= {futures[future]: f"it did not answer in {within:g} s" for future in late}
    for future in done:
        name = futures[future]
        try:
            responses[name] = future.result()
        except EdgeError as error:
            errors[name] = str(error)
    return Inquiry(told=dict(sorted(responses.items())), missing=errors)


def _call_device(fleet: Fleet, name: str, call: str, body: Value) -> object:
    response = b""
    try:
        with calling.call(fleet, name, call, body) as stream:
            while (piece := stream.take(WITHIN)) is not None:
                response += piece
                if len(response) > SIZE_MAX:
                    raise WireError(f"the response exceeds {SIZE_MAX // MIB} MiB")
        return msgspec.json.decode(response)
    except TimeoutError as error:
        raise WireError(f"the response stalled for {WITHIN:g} s") from error
    except (msgspec.MsgspecError, RecursionError) as error:
        raise WireError(f"cannot parse the response: {error}") from error
