"""What operators have devices do, with a real Podman; hub and broker are left out."""

import asyncio
import io
import os
import tarfile
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from edge.ctl.remote.archive import unpack
from edge.errors import EdgeError
from edge.remote import exec_stream
from edge.remote.bodies import (
    CopyInRequest,
    CopyOutRequest,
    CopyTarget,
    CopyVolumeRequest,
    ExecRequest,
    TerminalSize,
    VolumeRequest,
)
from node.containers import podman_api
from node.remote import copy_handler, exec_handler
from node.remote.call import RemoteCall
from node.remote.podman import exec_session
from node.remote.volumes import helper_containers, volume_admin, volume_copy

SLOT = "web/web.1"
BIG = bytes(range(256)) * 2000
NAME = "odd 'name' ü; $(id)"


class Stream:
    """The operator's end, in the same process."""

    def __init__(self, *pieces):
        """Say these, and then no more."""
        self.waiting, self.said = list(pieces), []

    async def send(self, content):
        """Hear something."""
        self.said.append(bytes(content))

    async def take(self):
        """Return the next piece."""
        return self.waiting.pop(0) if self.waiting else None

    def of(self, kind):
        """Return what came of one kind."""
        return b"".join(each[1:] for each in self.said if each[:1] == kind)


@pytest.fixture(scope="module")
def container(box):
    """A container that waits."""
    box.make_image("localhost/calls:1")
    words = ("run", "-d", "--name=calls", "--network=host", "localhost/calls:1")
    yield box.podman(*words, "sleep", "1000").strip()
    box.podman("rm", "-f", "-t", "0", "calls")


@pytest.fixture
def ask(box, container):
    """Have something done in it."""

    async def asked(serve, body, *pieces):
        stream = Stream(*pieces)
        call = RemoteCall(
            name="test",
            body=msgspec.json.encode(body).decode(),
            operators="me",
            context=SimpleNamespace(
                podman=box.url,
                carriers=set(),
                host=SimpleNamespace(fleet="f"),
                agent=SimpleNamespace(
                    places={}, replica={}.get, replicas=tuple, older=tuple, revisions={}
                ),
            ),
            target_container=SimpleNamespace(
                id=container, slot=SLOT, deployment="web", version=1, is_running=True
            ),
        )
        await serve(call, stream)
        return stream

    return asked


def archived(name, content):
    """Return a file as `edgectl cp` sends it, in pieces."""
    held = io.BytesIO()
    with tarfile.open(fileobj=held, mode="w") as made:
        member = tarfile.TarInfo(name)
        member.size = len(content)
        made.addfile(member, io.BytesIO(content))
    whole = held.getvalue()
    return [whole[at : at + 16384] for at in range(0, len(whole), 16384)]


async def test_a_command_has_its_streams_and_its_end(ask):
    """Every byte of them, apart from each other."""
    script = "cat; echo wrong >&2; exit 7"
    body = ExecRequest(slot=SLOT, command=("sh", "-c", script), has_input=True)
    typed = [exec_stream.STDIN + BIG[at : at + 8192] for at in range(0, len(BIG), 8192)]
    found = await ask(exec_handler.serve, body, *typed)
    assert found.recipients_of(exec_stream.STDOUT) == BIG
    assert found.recipients_of(exec_stream.STDERR) == b"wrong\n"
    assert found.said[-1] == exec_stream.encode_exit_code(7)


async def test_a_command_without_input_ends(ask):
    """Nobody types, and nobody has to."""
    found = await ask(exec_handler.serve, ExecRequest(slot=SLOT, command=("id", "-u")))
    assert found.said == [exec_stream.STDOUT + b"0\n", exec_stream.encode_exit_code(0)]


async def test_a_program_that_is_not_there_is_named(ask):
    """And ends the call as a shell would."""
    found = await ask(exec_handler.serve, ExecRequest(slot=SLOT, command=("nonsense",)))
    assert b"nonsense" in found.recipients_of(exec_stream.STDERR)
    assert found.said[-1] == exec_stream.encode_exit_code(127)


WIDER = 'until [ "$(stty size)" = "40 120" ]; do sleep 0.05; done'


async def test_a_terminal_has_its_size(ask):
    """From the beginning, and when the window changes."""
    body = ExecRequest(
        slot=SLOT,
        command=("sh", "-c", f"stty size; {WIDER}; stty size; echo $TERM"),
        terminal=TerminalSize(columns=99, rows=33),
        kind="vt100",
        has_input=True,
    )
    wider = exec_stream.encode_resize(TerminalSize(columns=120, rows=40))
    drawn = (wider,) * 3  # as a window that is drawn larger says it again and again
    found = await ask(exec_handler.serve, body, *drawn)
    said = found.recipients_of(exec_stream.STDOUT)
    assert b"40 120\r\n" in said
    assert b"vt100" in said


async def test_a_size_waits_for_a_command_that_podman_has_not_begun(box, container):
    """A busy Podman begins late, and refuses sizes until then."""
    body = ExecRequest(
        slot=SLOT,
        command=("sh", "-c", WIDER),
        terminal=TerminalSize(columns=99, rows=33),
        has_input=True,
    )
    session = await exec_session.create_session(box.url, container, body)
    resizing = asyncio.create_task(session.resize(TerminalSize(columns=120, rows=40)))
    reader = await session.start()
    async for _ in session.output(reader):
        pass
    await resizing
    assert await session.exit_code() == 0
    await session.aclose()


async def test_files_go_in_and_out(ask, box):
    """With odd names, and without anything left behind."""
    body = CopyInRequest(slot=SLOT, path="/tmp")
    found = await ask(copy_handler.copy_in, body, *archived(NAME, BIG))
    assert msgspec.json.decode(found.said[0], type=CopyTarget).is_folder
    back = await ask(copy_handler.copy_out, CopyOutRequest(slot=SLOT, path=f"/tmp/{NAME}"))
    with tarfile.open(fileobj=io.BytesIO(b"".join(back.said))) as archive:
        assert archive.extractfile(archive.getmembers()[0]).read() == BIG
    assert len(box.podman("exec", "calls", "ls", "-A", "/tmp").splitlines()) == 1


async def test_half_an_archive_changes_nothing(ask, box):
    """The line broke before the end."""
    before = box.podman("exec", "calls", "ls", "-AlR", "/tmp")
    parts = archived("half", BIG)[:3]
    with pytest.raises(EdgeError):
        await ask(copy_handler.copy_in, CopyInRequest(slot=SLOT, path="/tmp"), *parts)
    assert box.podman("exec", "calls", "ls", "-AlR", "/tmp") == before


async def test_a_path_that_is_not_there_is_named(ask):
    """Both ways."""
    with pytest.raises(EdgeError, match="/none"):
        await ask(copy_handler.copy_out, CopyOutRequest(slot=SLOT, path="/none"))
    with pytest.raises(EdgeError, match="/none"):
        await ask(copy_handler.copy_in, CopyInRequest(slot=SLOT, path="/none/x"))


def in_volume(path):
    """Return a path in the volume of a deployment that is gone."""
    return CopyVolumeRequest(deployment="old", volume="data", path=path)


@pytest.fixture(scope="module")
def volume(box):
    """Its folder, which is a user's alone."""
    box.podman("volume", "create", "tutti-old_data")
    said = box.podman("volume", "inspect", "-f", "{{.Mountpoint}}", "tutti-old_data")
    folder = Path(said.strip())
    os.chown(folder, 70, 71)
    folder.chmod(0o700)
    return folder


async def test_a_volume_is_filled_for_its_owner_and_saved(ask, volume, tmp_path):
    """Without an image or a container; no path leads out of it."""
    (volume / "in").mkdir(0o700)
    await ask(volume_copy.copy_in, in_volume("/../in"), *archived(NAME, BIG))
    file = volume / "in" / NAME
    assert (file.stat().st_uid, file.stat().st_gid) == (70, 71)
    assert file.parent.stat().st_mode & 0o777 == 0o700
    (volume / "same").hardlink_to(file)
    (volume / "link").symlink_to("same")
    back = iter((await ask(volume_copy.copy_out, in_volume("/"))).said)
    assert not [*unpack(SimpleNamespace(take=lambda: next(back, None)), tmp_path)]
    for name in (f"in/{NAME}", "same", "link"):
        assert (tmp_path / name).read_bytes() == BIG


async def test_a_line_that_stalls_and_breaks_harms_nothing(ask, box, volume):
    """The daemon sees its containers meanwhile, and nothing of the copy stays."""
    (volume / "kept").write_text("before")
    listing = podman_api.LIST_CONTAINERS._replace(within=20)

    class Stalling(Stream):
        async def take(self):
            if self.waiting:
                return await super().take()
            listed = podman_api.PodmanApi(box.url).call(listing).json()
            assert ["calls"] in [each["Names"] for each in listed]
            raise EdgeError("the line broke")

    line = Stalling(*archived("kept", BIG * 4)[:-3])
    with pytest.raises(EdgeError, match="the line broke"):
        await ask(lambda call, _: volume_copy.copy_in(call, line), in_volume("/"))
    assert (volume / "kept").read_text() == "before"
    assert not [*volume.parents[1].glob("[0-9a-f]*/_data/kept")]


async def test_only_what_a_cut_copy_left_gives_way_to_removal(ask, box, volume):
    """Somebody's own container keeps the volume; a copy does not make it anew."""
    rest = ("--network=none", "-v", "tutti-old_data:/v", "localhost/calls:1", "true")
    box.podman("create", f"--label={helper_containers.LABEL}=f", *rest)
    box.podman("create", "--name=theirs", *rest)
    meant = VolumeRequest(deployment="old", volume="data")
    with pytest.raises(EdgeError, match="being used"):
        await ask(volume_admin.remove_volume, meant)
    box.podman("rm", "theirs")
    await ask(volume_admin.remove_volume, meant)
    with pytest.raises(EdgeError, match="cannot find volume old/data"):
        await ask(volume_copy.copy_in, in_volume("/"))
    assert not volume.exists()
