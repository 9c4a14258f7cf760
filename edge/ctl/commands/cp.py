"""`edgectl cp`: files and folders, to or from a container or a volume."""

import posixpath
import re
from pathlib import Path, PurePosixPath

import click

from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.options import Chosen, shared
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.remote import archive, calling, targets, volumes
from edge.ctl.remote.stream import Stream
from edge.remote import bodies
from edge.remote.bodies import CopyIn, CopyOut, CopyVolume, Landing

CONTENT = ("/.", "/./")
"""Behind a folder: what is in it, as `cp` and `docker cp` have it."""
REMOTE = re.compile(r"([a-z0-9][a-z0-9./@-]*):(.*)", re.DOTALL)


@click.command()
@click.argument("source")
@click.argument("target")
@shared
def cp(chosen: Chosen, source: str, target: str) -> None:
    """Copy SOURCE to TARGET; one of them is WORKLOAD:/PATH.

    A folder is copied with all that is in it. If TARGET is a folder, the copy comes
    into it; with FOLDER/. only what is in the folder does. A file gets its name once it
    is whole.

    volume/DEPLOYMENT/VOLUME[@NODE]:/PATH is a path in a volume, whether or not a
    container runs.
    """
    start, end = _remote(source), _remote(target)
    if (start is None) == (end is None):
        raise Ended(Exit.USAGE, "cannot copy: write one side as WORKLOAD:/PATH")
    with open_fleet(chosen.context) as opened:
        if start is not None:
            _out(opened, *start, Path(target))
        elif end is not None:
            _in(opened, source, *end)


def _remote(text: str) -> tuple[str, str] | None:
    """Return workload and path, None for a path of this machine."""
    found = REMOTE.fullmatch(text)
    if found is None or Path(text).exists():
        return None
    if not found[2].startswith("/"):
        problem = f"cannot copy {text!r}: write the path from the root"
        raise Ended(Exit.USAGE, f"{problem}: {found[1]}:/{found[2]}")
    return found[1], found[2]


def _call(opened: Fleet, name: str, path: str, *, is_in: bool) -> tuple[Stream, str]:
    """Return the stream of a copy, and for people whose files these are."""
    if name.startswith(volumes.PREFIX) and name.count("/") > 1:  # no workload has two
        meant, node = volumes.named(name)
        node = node or volumes.one(volumes.ask(opened, (), has_sizes=False), meant).node
        asked = CopyVolume(deployment=meant.deployment, volume=meant.volume, path=path)
        call = "volume-in" if is_in else "volume-out"
        return calling.call(opened, node, call, asked), f"{meant.title} on {node}"
    row = targets.one(calling.replicas(opened, name), name)
    call, shape = ("copy-in", CopyIn) if is_in else ("copy-out", CopyOut)
    body = shape(slot=row.slot, path=path)
    return calling.call(opened, row.node, call, body), f"{row.slot} on {row.node}"


def _out(opened: Fleet, remote: str, path: str, target: Path) -> None:
    name = PurePosixPath(posixpath.normpath(path)).name or PurePosixPath(remote).name
    place = target / name if target.is_dir() else target
    stream, whose = _call(opened, remote, path, is_in=False)
    with stream:
        for each in archive.unpack(stream, place):
            terminal.tell(f"left out {each}")
        while stream.take() is not None:
            pass  # what fills up the last block
    terminal.tell(f"copied {path} of {whose} to {place}")


def _in(opened: Fleet, said: str, remote: str, path: str) -> None:
    source = Path(said)
    stream, whose = _call(opened, remote, path, is_in=True)
    with stream:
        landing = bodies.read(stream.take() or b"", Landing)
        name = source.resolve().name if landing.is_folder else PurePosixPath(path).name
        if said.endswith(CONTENT) and landing.is_folder:
            name = "."
        archive.pack(source, name, stream)
        stream.finish()
        while stream.take() is not None:
            pass
    terminal.tell(f"copied {source} to {path} of {whose}")
