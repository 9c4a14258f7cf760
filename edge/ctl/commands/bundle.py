"""`edgectl bundle`: one file with what somebody needs who is to help."""

import io
import platform
import sys
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import msgspec
from msgspec import Struct

from edge import __version__, files
from edge.ctl.commands import doctor
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.options import NODES, Chosen, shared
from edge.ctl.output import bundle_fields, scrub, tables, terminal
from edge.ctl.remote import inquiry
from edge.ctl.remote.inquiry import Inquiry
from edge.errors import EdgeError, Unreachable

CONTENTS = "CONTENTS.txt"
DEPLOYMENTS = "deployments.json"
WORD_LEFT_OUT = ("ca", "box")
"""Of what a hub says of itself: long, and no help."""


class BundleFile(Struct, frozen=True, kw_only=True):
    """A file of the bundle: what it is, and how to get it."""

    name: str
    what: str
    ask: Callable[[], object]


@click.group()
def bundle() -> None:
    """Collect what others need to help."""


@bundle.command()
@click.option(
    "--file",
    "path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Where it goes; a name with the time by default.",
)
@click.option(
    "--node",
    "nodes",
    multiple=True,
    shell_complete=NODES,
    help=f"Ask this device itself; repeatable. Without it {inquiry.DEVICES_MAX}.",
)
@shared
def support(chosen: Chosen, path: Path | None, nodes: tuple[str, ...]) -> None:
    """Write one archive with what a bug report needs, secrets removed.

    Look at it before you hand it on: it names your devices, sites and addresses.
    """
    with open_fleet(chosen.context) as opened:
        found = dict(_collected((*_here(opened, chosen), *_hub(opened, nodes))))
        now = opened.now()
        stamp = tables.moment(now).translate({45: None, 58: None, 32: "-"})
        name = f"tutti-support-{opened.context.fleet}-{stamp}"
    path = path or Path(f"{name}.tar.gz")
    files.create(path, _packed(name, found, int(now)))
    if chosen.is_json:
        terminal.show(chosen.data({"file": str(path), "contents": list(found)}))
    else:
        terminal.show(found[CONTENTS])
        terminal.tell(f"wrote {path}; look at it before you hand it on")


def _here(opened: Fleet, chosen: Chosen) -> Iterator[BundleFile]:
    """Yield what this machine knows, hub or no hub."""
    machine = {
        "edgectl": __version__,
        "python": sys.version,
        "system": platform.platform(),
        "fleet": opened.context.fleet,
        "hub": opened.context.hub,
        "trust": opened.trust.version,
    }
    yield BundleFile(name="edgectl.json", what="this machine", ask=lambda: machine)
    yield BundleFile(
        name="doctor.json",
        what="what `edgectl doctor` says",
        ask=lambda: doctor.examined(chosen),
    )


def _hub(opened: Fleet, nodes: tuple[str, ...]) -> Iterator[BundleFile]:
    """Yield what the hub tells, and what devices tell by way of it."""

    def word() -> object:
        said = msgspec.to_builtins(opened.hub.word())
        return {key: each for key, each in said.items() if key not in WORD_LEFT_OUT}

    def rollouts() -> object:
        rows, _ = opened.hub.deployments_since("", 0.0)
        return {row.name: opened.hub.sealed_stage(row.name) for row in rows or ()}

    def signed() -> object:
        opened.sync_trust()
        opened.fetch("deployment/")
        return opened.ledger.deployments

    hub = opened.hub
    for name, what, ask in (
        ("hub.json", "which hub it is, and its version", word),
        ("nodes.json", "devices: state, hardware, labels, addresses", hub.nodes),
        ("replicas.json", "what runs where, and why it does not", hub.replicas),
        (DEPLOYMENTS, "what operators signed, without values of env", signed),
        ("rollouts.json", "how versions reached the fleet", rollouts),
        (
            "alerts.json",
            "what is wrong now and was",
            lambda: hub.alerts_since("", 0)[0],
        ),
        ("events.json", "what hub and devices decided", lambda: hub.events().events),
        ("refusals.json", "how often the hub refused what", hub.counters),
        (
            "devices.json",
            "what devices say themselves: status, Podman, newest decisions",
            lambda: inquiry.ask(opened, nodes),
        ),
    ):
        yield BundleFile(name=name, what=what, ask=ask)


def _answers(parts: tuple[BundleFile, ...]) -> Iterator[tuple[str, object]]:
    """Yield each file's name and data, or its error; a silent hub is asked once."""
    unreachable = None
    for part in parts:
        try:
            yield part.name, unreachable or part.ask()
        except EdgeError as error:
            unreachable = error if isinstance(error, Unreachable) else None
            yield part.name, error


def _collected(parts: tuple[BundleFile, ...]) -> Iterator[tuple[str, str]]:
    """Yield name and text of each file, and last the list of them all.

    A file that could not be collected is listed there with the reason.
    """
    answers = dict(_answers(parts))
    quoted = _manifest_values(answers[DEPLOYMENTS])
    lines = []
    for part in parts:
        answer = answers[part.name]
        if isinstance(answer, EdgeError):
            lines.append(
                f"{part.name:18} is missing: {scrub.text(str(answer), quoted)}"
            )
            continue
        lines.append(f"{part.name:18} {part.what}")
        if isinstance(answer, Inquiry):
            for node, reason in answer.missing.items():
                lines.append(f"  without {node}: {scrub.text(reason, quoted)}")
            answer = answer.told
        data = msgspec.to_builtins(answer, str_keys=True)
        allowed = scrub.select(data, bundle_fields.FILES[part.name], quoted)
        yield part.name, f"{tables.to_json(allowed)}\n"
    lines.append(
        f"\nFields that may hold a secret or container output read {scrub.REMOVED}."
    )
    yield CONTENTS, "\n".join(lines)


def _manifest_values(deployments: object) -> tuple[str, ...]:
    """Return the removed values of manifests, which an error message may quote."""
    if isinstance(deployments, EdgeError):
        return ()
    data = msgspec.to_builtins(deployments, str_keys=True)
    return scrub.removed_values(data, bundle_fields.FILES[DEPLOYMENTS])


def _packed(folder: str, found: dict[str, str], now: int) -> bytes:
    """Return the files as an archive with a folder of its own."""
    made = io.BytesIO()
    with tarfile.open(fileobj=made, mode="w:gz") as archive:
        for name, text in found.items():
            content = text.encode()
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size, entry.mtime, entry.mode = len(content), now, files.PRIVATE
            archive.addfile(entry, io.BytesIO(content))
    return made.getvalue()
