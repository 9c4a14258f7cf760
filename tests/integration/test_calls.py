"""Remote calls (exec, cp, volumes) on a real Podman, without hub and broker."""

import asyncio
import io
import os
import tarfile
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import EdgeError
from edge.remote import exec_stream
from edge.remote.bodies import (
    CopyDestinationInfo,
    CopyFromContainerRequest,
    CopyToContainerRequest,
    CopyVolumeRequest,
    ExecRequest,
    RestoreVolumeRequest,
    TerminalSize,
    VolumeRequest,
)
from edge.tools.ctl.remote.archive import unpack
from node.containers import podman_api
from node.remote import copy_handler, exec_handler
from node.remote.call import HandlerContext, RemoteCall
from node.remote.podman import exec_session
from node.remote.volumes import helper_containers, volume_admin, volume_copy
from tests.support.daemon_rights import as_daemon
from tests.support.labs import wait

SLOT = "web/web.1"
IMAGE = "localhost/calls:1"
BIG = bytes(range(256)) * 2000
NAME = "odd 'name' ü; $(id)"


class Stream:
    """The operator's end, in the same process."""

    def __init__(self, *pieces):
        """Supply these chunks, then end the stream."""
        self.waiting, self.received = list(pieces), []

    async def send(self, content):
        """Record a chunk from the device."""
        self.received.append(bytes(content))

    async def take(self):
        """Return the next piece."""
        return self.waiting.pop(0) if self.waiting else None

    def data_of(self, kind):
        """Return the received data of one frame type."""
        return b"".join(each[1:] for each in self.received if each[:1] == kind)


@pytest.fixture(scope="module")
def container(box):
    """A container that waits."""
    box.make_image(IMAGE)
    words = ("run", "-d", "--name=calls", "--network=host", IMAGE)
    yield box.podman(*words, "sleep", "1000").strip()
    box.podman("rm", "-f", "-t", "0", "calls")


@pytest.fixture
def ask(box, container):
    """A function that runs a call handler against the container."""

    async def asked(serve, body, *pieces, container=container, is_running=True):
        stream = Stream(*pieces)
        call = RemoteCall(
            name="test",
            body=msgspec.json.encode(body).decode(),
            operators="me",
            context=HandlerContext(
                podman=box.url,
                runtime=None,
                status=None,
                traffic=None,
                reconciler=None,
                on_volumes_changed=lambda: None,
                reboot=None,
                network_trial=None,
                copies=None,
                open_backup=None,
                has_copies=lambda: False,
                unlocking=None,
                failure_log=None,
                host=SimpleNamespace(fleet="f"),
                agent=SimpleNamespace(
                    assigned={},
                    replica={}.get,
                    replicas=tuple,
                    blue_replicas=tuple,
                    revisions={},
                    observed=SimpleNamespace(containers=()),
                ),
            ),
            target_container=SimpleNamespace(
                id=container, slot=SLOT, deployment="web", version=1, is_running=is_running
            ),
        )
        await serve(call, stream)
        return stream

    return asked


def tar_chunks(name, content):
    """Return a file as `edgectl cp` sends it, in pieces."""
    held = io.BytesIO()
    with tarfile.open(fileobj=held, mode="w") as archive:
        member = tarfile.TarInfo(name)
        member.size = len(content)
        archive.addfile(member, io.BytesIO(content))
    whole = held.getvalue()
    return [whole[at : at + 16384] for at in range(0, len(whole), 16384)]


async def test_exec_returns_stdout_stderr_and_exit_code(ask):
    script = "cat; echo wrong >&2; exit 7"
    body = ExecRequest(slot=SLOT, command=("sh", "-c", script), has_input=True)
    typed = [exec_stream.STDIN + BIG[at : at + 8192] for at in range(0, len(BIG), 8192)]
    stream = await ask(exec_handler.serve, body, *typed)
    assert stream.data_of(exec_stream.STDOUT) == BIG
    assert stream.data_of(exec_stream.STDERR) == b"wrong\n"
    assert stream.received[-1] == exec_stream.encode_exit_code(7)


async def test_exec_without_stdin_finishes(ask):
    stream = await ask(exec_handler.serve, ExecRequest(slot=SLOT, command=("id", "-u")))
    assert stream.received == [exec_stream.STDOUT + b"0\n", exec_stream.encode_exit_code(0)]


async def test_exec_of_a_missing_program_exits_with_127(ask):
    stream = await ask(exec_handler.serve, ExecRequest(slot=SLOT, command=("nonsense",)))
    assert b"nonsense" in stream.data_of(exec_stream.STDERR)
    assert stream.received[-1] == exec_stream.encode_exit_code(127)


WIDER = 'until [ "$(stty size)" = "40 120" ]; do sleep 0.05; done'


async def test_exec_terminal_follows_resizes(ask):
    body = ExecRequest(
        slot=SLOT,
        command=("sh", "-c", f"stty size; {WIDER}; stty size; echo $TERM"),
        terminal=TerminalSize(columns=99, rows=33),
        kind="vt100",
        has_input=True,
    )
    wider = exec_stream.encode_resize(TerminalSize(columns=120, rows=40))
    drawn = (wider,) * 3  # a window that is being resized sends its size repeatedly
    stream = await ask(exec_handler.serve, body, *drawn)
    output = stream.data_of(exec_stream.STDOUT)
    assert b"40 120\r\n" in output
    assert b"vt100" in output


async def test_resize_waits_until_podman_starts_the_command(box, container):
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


HANG_UP = """
import asyncio
from edge.remote.bodies import ExecRequest
from node.remote.podman import exec_session

async def main():
    request = ExecRequest(slot="web/web.1", command=("sh", "-c", {script!r}))
    session = await exec_session.create_session({url!r}, "guest", request)
    await anext(session.output(await session.start()))
    print(await session.aclose(kill={kill}))

asyncio.run(main())
"""


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize("kill", [False, True], ids=["closed", "access-withdrawn"])
def test_daemon_ends_another_users_command_and_its_children(box, tmp_path, kill):
    """Only a command whose operator lost access cannot survive by ignoring SIGHUP."""
    script = f"{'trap : HUP; nohup' if kill else ''} sleep 777 & sleep 0.2; echo up; wait; wait"
    words = ("run", "-d", "--name=guest", "--user=1000", "--network=host", IMAGE)
    box.podman(*words, "sleep", "1000")
    try:
        assert not as_daemon(tmp_path, HANG_UP.format(script=script, url=box.url, kill=kill))
        wait(lambda: "777" not in box.podman("exec", "guest", "ps"), "the command to end")
    finally:
        box.podman("rm", "-f", "-t", "0", "guest")


async def test_copies_files_in_and_out_without_leftovers(ask, box):
    body = CopyToContainerRequest(slot=SLOT, path="/tmp")
    stream = await ask(copy_handler.copy_into_container, body, *tar_chunks(NAME, BIG))
    assert msgspec.json.decode(stream.received[0], type=CopyDestinationInfo).is_folder
    back = await ask(
        copy_handler.copy_from_container, CopyFromContainerRequest(slot=SLOT, path=f"/tmp/{NAME}")
    )
    with tarfile.open(fileobj=io.BytesIO(b"".join(back.received))) as archive:
        assert archive.extractfile(archive.getmembers()[0]).read() == BIG
    assert len(box.podman("exec", "calls", "ls", "-A", "/tmp").splitlines()) == 1


async def test_truncated_archive_changes_nothing(ask, box):
    before = box.podman("exec", "calls", "ls", "-AlR", "/tmp")
    parts = tar_chunks("half", BIG)[:3]
    with pytest.raises(EdgeError):
        await ask(
            copy_handler.copy_into_container, CopyToContainerRequest(slot=SLOT, path="/tmp"), *parts
        )
    assert box.podman("exec", "calls", "ls", "-AlR", "/tmp") == before


def tree_chunks(*names):
    """Return an archive in which each of these files has the content ``new``."""
    held = io.BytesIO()
    with tarfile.open(fileobj=held, mode="w") as archive:
        for name in names:
            member = tarfile.TarInfo(name)
            member.size = 3
            archive.addfile(member, io.BytesIO(b"new"))
    return [held.getvalue()]


@pytest.mark.long
async def test_upload_merges_into_existing_folders(ask, box):
    box.podman("exec", "calls", "sh", "-c", "mkdir -p /m/a && echo old | tee /m/a/kept /m/a/-x")
    names = ["a/-x", "a/.hidden", "a/*", "b/c/d", *(f"a/{number}" for number in range(205))]
    body = CopyToContainerRequest(slot=SLOT, path="/m")
    await ask(copy_handler.copy_into_container, body, *tree_chunks(*names))
    listed = box.podman("exec", "calls", "grep", "-r", "", "/m").splitlines()
    assert sorted(listed) == sorted(["/m/a/kept:old", *(f"/m/{name}:new" for name in names)])


@pytest.mark.long
@pytest.mark.parametrize("name", ["tree/file/a", "tree/folder"])
async def test_upload_that_confuses_a_file_and_a_folder_changes_nothing(ask, box, name):
    script = "rm -rf /c; mkdir -p /c/tree/folder; echo old | tee /c/tree/file /c/tree/folder/kept"
    box.podman("exec", "calls", "sh", "-c", script)
    before = box.podman("exec", "calls", "grep", "-r", "", "/c")
    body = CopyToContainerRequest(slot=SLOT, path="/c")
    with pytest.raises(EdgeError, match=f"/c/{name.removesuffix('/a')}"):
        await ask(copy_handler.copy_into_container, body, *tree_chunks("tree/a", name))
    assert box.podman("exec", "calls", "grep", "-r", "", "/c") == before


@pytest.mark.long
@pytest.mark.usefixtures("container")
@pytest.mark.parametrize("user", ["0", "1000"], ids=["staged", "written-by-podman"])
async def test_upload_onto_a_mounted_file_fails(ask, box, tmp_path, user):
    (tmp_path / "app.conf").write_text("old")
    mount = f"--volume={tmp_path}/app.conf:/conf/app.conf:ro"
    words = ("run", "-d", "--name=mounted", f"--user={user}", "--network=host", mount, IMAGE)
    mounted = box.podman(*words, "sleep", "1000").strip()
    body = CopyToContainerRequest(slot=SLOT, path="/conf/app.conf")
    try:
        with pytest.raises(EdgeError, match=r"app\.conf"):
            await ask(
                copy_handler.copy_into_container, body, *tree_chunks("app.conf"), container=mounted
            )
        assert box.podman("exec", "mounted", "grep", "-r", "", "/conf") == "/conf/app.conf:old\n"
    finally:
        box.podman("rm", "-f", "-t", "0", "mounted")


async def test_copy_error_names_the_missing_path(ask):
    with pytest.raises(EdgeError, match="/none"):
        await ask(
            copy_handler.copy_from_container, CopyFromContainerRequest(slot=SLOT, path="/none")
        )
    with pytest.raises(EdgeError, match="/none"):
        await ask(
            copy_handler.copy_into_container, CopyToContainerRequest(slot=SLOT, path="/none/x")
        )


def in_volume(path):
    """Return a path in the volume of a deployment that is gone."""
    return CopyVolumeRequest(deployment="old", volume="data", path=path)


@pytest.fixture(scope="module")
def volume(box):
    """The folder of a volume that only its owner may read."""
    box.podman("volume", "create", "tutti-old_data")
    output = box.podman("volume", "inspect", "-f", "{{.Mountpoint}}", "tutti-old_data")
    folder = Path(output.strip())
    os.chown(folder, 70, 71)
    folder.chmod(0o700)
    return folder


async def test_copies_into_and_out_of_a_volume_as_its_owner(ask, volume, tmp_path):
    """Needs no image or container, and paths cannot leave the volume."""
    (volume / "in").mkdir(0o700)
    await ask(volume_copy.copy_into_volume, in_volume("/../in"), *tar_chunks(NAME, BIG))
    file = volume / "in" / NAME
    assert (file.stat().st_uid, file.stat().st_gid) == (70, 71)
    assert file.parent.stat().st_mode & 0o777 == 0o700
    (volume / "same").hardlink_to(file)
    (volume / "link").symlink_to("same")
    back = iter((await ask(volume_copy.copy_from_volume, in_volume("/"))).received)
    assert not [*unpack(SimpleNamespace(take=lambda: next(back, None)), tmp_path)]
    for name in (f"in/{NAME}", "same", "link"):
        assert (tmp_path / name).read_bytes() == BIG


async def test_upload_of_a_file_does_not_delete_a_volumes_folder(ask, volume):
    (volume / "photos").mkdir()
    (volume / "photos/kept").write_text("old")
    with pytest.raises(EdgeError, match="photos"):
        await ask(volume_copy.copy_into_volume, in_volume("/"), *tree_chunks("photos"))
    assert (volume / "photos/kept").read_text() == "old"


def describe_tree(root):
    """Return all that an archive must keep of each file."""
    described = {}
    for path in (root, *root.rglob("*")):
        status = path.lstat()
        content = path.readlink() if path.is_symlink() else path.is_file() and path.read_bytes()
        modified = path.is_symlink() or int(status.st_mtime)
        kept = (status.st_uid, status.st_gid, status.st_mode, status.st_nlink, modified, content)
        described[path.relative_to(root)] = kept
    return described


@pytest.fixture(scope="module")
def database(box):
    """The folder of a volume with several owners and all kinds of file."""
    box.podman("volume", "create", "tutti-db_data")
    root = Path(box.podman("volume", "inspect", "-f", "{{.Mountpoint}}", "tutti-db_data").strip())
    (root / "sys").mkdir(0o700)  # as MySQL has it
    (root / "sys" / NAME).write_bytes(BIG)
    (root / "same").hardlink_to(root / "sys" / NAME)
    (root / "absolute").symlink_to("/etc")
    (root / "shared").mkdir()
    os.mkfifo(root / "pipe")
    for number, path in enumerate((*root.rglob("*"), root)):
        os.lchown(path, 999 + number, 50)
        os.utime(path, (0, 1_600_000_000 + number), follow_symlinks=False)
    (root / "shared").chmod(0o3775)
    root.chmod(0o750)
    return root


async def test_archive_restores_a_volume_exactly(ask, database):
    saved = await ask(volume_copy.save_volume, VolumeRequest(deployment="db", volume="data"))
    request = RestoreVolumeRequest(deployment="db", volume="copy")
    copy = database.parents[1] / "tutti-db_copy/_data"
    with pytest.raises(EdgeError):
        await ask(volume_copy.restore_volume, request, b"".join(saved.received)[:100_000])
    assert not [*copy.glob("*")]
    await ask(volume_copy.restore_volume, request, *saved.received)
    assert describe_tree(copy) == describe_tree(database)

    (copy / "same").write_text("newer")
    with pytest.raises(EdgeError, match="--merge"):
        await ask(volume_copy.restore_volume, request, *saved.received)
    assert (copy / "same").read_text() == "newer"
    merge = RestoreVolumeRequest(deployment="db", volume="copy", merge=True)
    await ask(volume_copy.restore_volume, merge, *saved.received)
    os.utime(copy, (0, database.stat().st_mtime))
    assert describe_tree(copy) == describe_tree(database)


def owner_and_mode(folder):
    status = folder.stat()
    return status.st_uid, status.st_gid, status.st_mode


async def test_restored_top_folder_survives_the_first_mount(ask, box, database):
    """The image's folder has another owner and mode, which Podman gives to a new volume."""
    saved = await ask(volume_copy.save_volume, VolumeRequest(deployment="db", volume="data"))
    request = RestoreVolumeRequest(deployment="db", volume="first")
    await ask(volume_copy.restore_volume, request, *saved.received)
    box.podman("run", "--rm", "--network=host", "-v", "tutti-db_first:/www", IMAGE, "true")
    assert describe_tree(database.parents[1] / "tutti-db_first/_data") == describe_tree(database)


async def test_archive_without_a_top_folder_leaves_the_volume_to_its_first_user(ask, box, database):
    request = RestoreVolumeRequest(deployment="db", volume="bare", has_top_folder=False)
    await ask(volume_copy.restore_volume, request, *tar_chunks("a", b"a"))
    mount = ("-v", "tutti-db_bare:/data")
    box.podman("run", "--rm", "--network=host", "--user=70", *mount, IMAGE, "true")
    assert (database.parents[1] / "tutti-db_bare/_data").stat().st_uid == 70


async def test_merge_needs_an_unused_volume_and_keeps_its_top_folder(ask, box, volume):
    (volume / "table").write_text("live")
    request = RestoreVolumeRequest(deployment="old", volume="data", merge=True)
    archive = tar_chunks("table", b"saved")
    words = ("--name=user", "--network=host", "-v", "tutti-old_data:/v", IMAGE, "sleep", "1000")
    box.podman("run", "-d", *words)
    try:
        with pytest.raises(EdgeError, match="in use by user"):
            await ask(volume_copy.restore_volume, request, *archive)
    finally:
        box.podman("rm", "-f", "-t", "0", "user")
    assert (volume / "table").read_text() == "live"
    os.chown(volume, 70, 71)
    volume.chmod(0o700)
    before = owner_and_mode(volume)
    await ask(volume_copy.restore_volume, request, *archive)
    assert ((volume / "table").read_text(), owner_and_mode(volume)) == ("saved", before)


async def test_copy_from_a_stopped_container_never_omits_sys(ask, box, database, tmp_path):
    (tmp_path / "host/sys").mkdir(parents=True)
    (tmp_path / "host/other").write_text("other")
    mounts = ("-v", f"{tmp_path}/host:/host", "-v", "tutti-db_data:/data")
    stopped = box.podman("create", "--network=none", *mounts, IMAGE, "true").strip()

    async def copy(path):
        request = CopyFromContainerRequest(slot=SLOT, path=path)
        serve = copy_handler.copy_from_container
        return b"".join((await ask(serve, request, container=stopped, is_running=False)).received)

    try:
        for path in ("/host", "/host/sys"):
            with pytest.raises(EdgeError, match="host/sys"):
                await copy(path)
        assert b"other" in await copy("/host/other")
        assert (database / "sys" / NAME).read_bytes() in await copy("/data/sys")
    finally:
        box.podman("rm", stopped)


@pytest.mark.usefixtures("database")
@pytest.mark.parametrize(("path", "file"), [("/", f"sys/{NAME}"), ("/../sys", NAME)])
async def test_plain_copy_of_a_volume_includes_a_folder_named_sys(ask, tmp_path, path, file):
    """Podman omits it, as if the volume were a container's root."""
    request = CopyVolumeRequest(deployment="db", volume="data", path=path)
    back = iter((await ask(volume_copy.copy_from_volume, request)).received)
    list(unpack(SimpleNamespace(take=lambda: next(back, None)), tmp_path))
    assert (tmp_path / file).read_bytes() == BIG


async def test_plain_upload_includes_a_file_named_sys_and_keeps_the_folders_mode(ask, volume):
    await ask(volume_copy.copy_into_volume, in_volume("/"), *tar_chunks("sys", BIG))
    assert (volume / "sys").read_bytes() == BIG
    assert (volume.stat().st_uid, volume.stat().st_mode & 0o777) == (70, 0o700)


async def test_stalled_copy_does_not_block_podman_or_change_the_volume(ask, box, volume):
    (volume / "kept").write_text("before")
    listing = podman_api.LIST_CONTAINERS_REQUEST._replace(within=20)

    class Stalling(Stream):
        async def take(self):
            if self.waiting:
                return await super().take()
            listed = podman_api.PodmanApi(box.url).send_request(listing).json()
            assert ["calls"] in [each["Names"] for each in listed]
            raise EdgeError("the line broke")

    line = Stalling(*tar_chunks("kept", BIG * 4)[:-3])
    with pytest.raises(EdgeError, match="the line broke"):
        await ask(lambda call, _: volume_copy.copy_into_volume(call, line), in_volume("/"))
    assert (volume / "kept").read_text() == "before"
    assert not [*volume.parents[1].glob("[0-9a-f]*/_data/kept")]


async def test_volume_removal_deletes_only_leftover_helper_containers(ask, box, volume):
    """A foreign container blocks the removal, and a copy does not recreate the volume."""
    rest = ("--network=none", "-v", "tutti-old_data:/v", IMAGE, "true")
    box.podman("create", f"--label={helper_containers.HELPER_CONTAINER_LABEL}=f", *rest)
    box.podman("create", "--name=theirs", *rest)
    meant = VolumeRequest(deployment="old", volume="data")
    with pytest.raises(EdgeError, match="being used"):
        await ask(volume_admin.remove_volume, meant)
    box.podman("rm", "theirs")
    await ask(volume_admin.remove_volume, meant)
    with pytest.raises(EdgeError, match="cannot find volume old/data"):
        await ask(volume_copy.copy_into_volume, in_volume("/"))
    assert not volume.exists()
