"""Handles ``cp``: copies tar archives out of and into a container.

Podman reads and writes the files, so a symlink cannot lead outside the container. An
upload goes to a staging folder and is moved into place once it is complete and synced,
so an interruption leaves no partial file. That needs a shell in the container; without
one, Podman writes to the target directly.
"""

import os
import posixpath
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, suppress

import msgspec

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.remote.bodies import CopyFromContainerRequest, CopyToContainerRequest, ExecRequest
from edge.remote.channel import CHUNK_BYTES_MAX
from edge.util.text_utils import to_single_line
from node.containers import podman_api
from node.remote import folder_tar, staging_folders, upload_guard
from node.remote.call import RemoteCall
from node.remote.podman import exec_session
from node.remote.podman.archives import ContainerFiles, EnclosingMount
from node.remote.stream import CallStream
from node.remote.upload_guard import UploadGuard

MKDIR_SCRIPT = 'rm -rf "$1" && mkdir "$1"'
CHECK_SCRIPT = """
check() (
    cd "$1" || exit
    for name in * .[!.]* ..?*; do
        if [ -d "$name" ] && [ ! -L "$name" ]; then
            if [ -d "$2/$name" ]; then
                check "./$name" "$2/$name" || exit
            elif [ -e "$2/$name" ] || [ -L "$2/$name" ]; then
                echo "$2/$name is not a folder" && exit 1
            fi
        elif [ -e "$name" ] || [ -L "$name" ]; then
            if [ -d "$2/$name" ] && [ ! -L "$2/$name" ]; then
                echo "$2/$name is a folder" && exit 1
            fi
        fi
    done
)
check "$1" "${2%/}"
"""
"""Fails if the upload has a file where the target has a folder, or the reverse."""
MOVE_SCRIPT = """
is_read_only() {
    case $(ls -ld "$1" 2>/dev/null) in d?-*) return 0 ;; esac
    return 1
}
move() {
    error=$(mv -f "$@" "$target/" 2>&1) || { echo "in $target/: $error"; return 1; }
}
place_read_only() (
    chmod u+w "$1" || exit
    if [ ! -d "$2" ]; then
        move "$1" && chmod u-w "$2"
    elif is_read_only "$2/" && chmod u+w "$2" 2>/dev/null; then
        merge "$1" "$2"
        code=$?
        chmod u-w "$2" && exit $code
    else
        merge "$1" "$2"
    fi
)
merge() (
    cd "$1" || exit
    target=$2
    set --
    for name in * .[!.]* ..?*; do
        if [ -d "$name" ] && [ ! -L "$name" ] && is_read_only "./$name"; then
            place_read_only "./$name" "$target/$name" || exit
        elif [ -d "$name" ] && [ ! -L "$name" ] && [ -d "$target/$name" ]; then
            merge "./$name" "$target/$name" || exit
        elif [ -e "$name" ] || [ -L "$name" ]; then
            set -- "$@" "./$name"
        fi
        if [ $# -ge 200 ]; then
            move "$@" || exit
            set --
        fi
    done
    [ $# -eq 0 ] || move "$@"
)
merge "$1" "${2%/}" && rm -rf "$1"
"""
"""Renames a new folder as a whole, and merges into an existing one 200 entries at a time.

A rename needs write permission for both folders, so an uploaded read-only folder and its target
get that briefly. `test -w` cannot find them: in BusyBox it is always true for root.
"""
CLEANUP_SCRIPT = 'chmod -R u+rwx "$1"; rm -rf "$1"'
ERROR_LENGTH_MAX = 300


async def copy_from_container(call: RemoteCall, stream: CallStream) -> None:
    """Send a file or folder from the container to the operator."""
    files = _files(call)
    path = call.decode_body(CopyFromContainerRequest).path
    mount = await files.mount_of(path)
    if mount and mount.is_volume and folder_tar.is_cut_by_podman(mount.source, mount.steps):
        await send_archive(folder_tar.stream_folder(mount.source, mount.steps), stream)
        return
    if mount and not mount.is_volume and not call.container.is_running:
        await _require_complete_copy(files, path, mount)
    await send_archive(files.read(path), stream)


async def _require_complete_copy(files: ContainerFiles, path: str, mount: EnclosingMount) -> None:
    """Raise if Podman would omit files from a host path of a stopped container.

    The daemon cannot read them instead: its sandbox hides or replaces some of the host's folders.
    """
    skipped = folder_tar.SKIPPED_BY_PODMAN
    if mount.steps:
        omitted = [name for name in mount.steps[:1] if name in skipped]
    else:
        omitted = [name for name in sorted(skipped) if await files.exists(f"{path}/{name}")]
    if omitted:
        folder = mount.source / omitted[0]
        problem = f"cannot copy {path}: Podman omits {folder} while {files.title} is not running"
        raise ConfigError(f"{problem}; copy it while the container runs, or from the device itself")


async def send_archive(archive: AsyncGenerator[bytes], stream: CallStream) -> None:
    """Send a tar archive to the operator in full chunks, although Podman writes small parts."""
    rest = b""
    async with aclosing(archive):
        async for content in archive:
            rest += content
            if size := len(rest) - len(rest) % CHUNK_BYTES_MAX:
                await stream.send(rest[:size])
                rest = rest[size:]
    if rest:
        await stream.send(rest)


async def copy_into_container(call: RemoteCall, stream: CallStream) -> None:
    """Receive a file or folder into the container."""
    files = _files(call)
    request = call.decode_body(CopyToContainerRequest)
    guard = upload_guard.guard_replica(call.context, call.container.slot)
    guard.check()
    target, folder = await files.resolve_copy_destination(request.path)
    await stream.send(msgspec.json.encode(target))
    mount = await files.mount_of(folder)
    await staging_folders.remove_abandoned(call.context, mount)
    try:
        with staging_folders.reserve_name(call.context) as name:
            await _write_upload(call, stream, guard, posixpath.join(folder, name))
    except BaseException:
        if not guard.has_handover():  # the last sync of a move needs files that do not change
            await staging_folders.remove_abandoned(call.context, mount)
        raise
    guard.check()


async def _write_upload(
    call: RemoteCall, stream: CallStream, guard: UploadGuard, staging: str
) -> None:
    """Write an upload to the folder that contains ``staging``, through that folder if possible."""
    files = _files(call)
    folder = posixpath.dirname(staging)
    if await _run(call, MKDIR_SCRIPT, staging):
        async with guard.watch():
            await files.write(folder, receive_archive(stream))
        return
    try:
        async with guard.watch():
            await files.write(staging, receive_archive(stream))
        await _move_into_place(call, staging, folder)
    except BaseException:
        await _run(call, CLEANUP_SCRIPT, staging)
        raise


async def _move_into_place(call: RemoteCall, staging: str, folder: str) -> None:
    """Sync the staged upload to disk, then move it to its target."""
    problem = f"cannot copy to {folder}"
    if error := await _run(call, CHECK_SCRIPT, staging, folder):
        raise ConfigError(f"{problem}: {error}; nothing was changed")
    await podman_api.run_in_thread(os.sync)  # or a rename may reach the disk before the content
    if error := await _run(call, MOVE_SCRIPT, staging, folder):
        advice = "check that the container's user may write there"
        with suppress(EdgeError):  # the container may be gone
            if await _files(call).has_mount_below(folder):
                advice += ", or deploy the file if the manifest mounts it"
        raise RuntimeFailure(f"{problem}: {error}; other files may have been copied; {advice}")


async def receive_archive(stream: CallStream) -> AsyncIterator[bytes]:
    """Yield the chunks of the archive that the operator sends."""
    while (part := await stream.take()) is not None:
        if part:
            yield part


async def _run(call: RemoteCall, script: str, *arguments: str) -> str:
    """Run a shell script in the container; return why it failed, or "" if it succeeded."""
    command = ("sh", "-c", script, "sh", *arguments)
    request = ExecRequest(slot=call.container.slot, command=command)
    try:
        session = await exec_session.create_session(call.context.podman, call.container.id, request)
        async with aclosing(session):
            reader = await session.start(call.context.pause_folder)
            output = b""
            async for chunk in session.output(reader):
                output = (output + chunk[1:])[:ERROR_LENGTH_MAX]  # the first byte names the stream
            code = await session.exit_code()
    except RuntimeFailure as error:  # there is no shell, or the container ended
        return str(error)
    if code == 0:
        return ""
    return to_single_line(output.decode(errors="replace"), ERROR_LENGTH_MAX) or f"exit code {code}"


def _files(call: RemoteCall) -> ContainerFiles:
    return ContainerFiles(call.context.podman, call.container.id, call.container.slot)
