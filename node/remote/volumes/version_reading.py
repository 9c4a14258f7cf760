"""Lists and sends the files of a backup, a restore point, a copy or a volume that was set aside."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

from edge.errors import ConfigError
from edge.remote.bodies import ListedFile, ReadVersionRequest
from node.containers import podman_api
from node.remote import copy_handler, folder_tar
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers, volume_copy


async def send_files(call: RemoteCall, stream: CallStream) -> None:
    """Send a file or folder as a tar archive."""
    await _serve(call, stream, is_listing=False)


async def list_files(call: RemoteCall, stream: CallStream) -> None:
    """Send a `ListedFile` line for each entry of a folder, or for a single file."""
    await _serve(call, stream, is_listing=True)


async def _serve(call: RemoteCall, stream: CallStream, *, is_listing: bool) -> None:
    request = call.decode_body(ReadVersionRequest)
    context = call.context
    if request.source and request.source.kind == "backup":
        async with context.open_backup(request) as reader:
            content = _in_chunks(reader.list_files()) if is_listing else reader.archive()
            await copy_handler.send_archive(content, stream)
        return
    async with _open_folder(context, request, is_listing=is_listing) as folder:
        try:
            top, files = await podman_api.run_in_thread(
                folder_tar.list_folder, folder, request.steps
            )
        except (FileNotFoundError, NotADirectoryError) as error:
            raise request.not_found() from error
        if is_listing:
            await stream.send(b"".join(map(ListedFile.encode, files)))
        elif top.kind in {"file", "folder"}:
            await copy_handler.send_archive(folder_tar.stream_folder(folder, request.steps), stream)
        else:
            raise request.not_copyable()


@asynccontextmanager
async def _open_folder(
    context: HandlerContext, request: ReadVersionRequest, *, is_listing: bool
) -> AsyncIterator[Path]:
    if request.source:
        copies = context.copies()
        export = copies.export(request, request.source, request.steps, is_listing=is_listing)
        async with export as folder:
            yield folder
    elif volume := await helper_containers.volume_path(context, request):
        yield volume
        await volume_copy.require_kept(context, request)
    else:
        raise ConfigError(f"cannot find {request.title}; see `edgectl volumes`")


async def _in_chunks(lines: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Join lines, because each chunk costs a message through the broker."""
    chunk = bytearray()
    async with aclosing(lines):
        async for line in lines:
            chunk += line
            if len(chunk) >= folder_tar.CHUNK_BYTES:
                yield bytes(chunk)
                chunk.clear()
    yield bytes(chunk)
