"""Sockets that workloads write to; real ones."""

import asyncio
import os
import stat
from contextlib import asynccontextmanager, suppress

from node.telemetry.endpoint import SOCKET, CustomMetricsServer

OK = b"HTTP/1.1 204"


def a_folder(tmp_path, name="web/a"):
    """Make what the runtime makes for a container."""
    folder = tmp_path / name
    folder.mkdir(parents=True)
    return folder


@asynccontextmanager
async def serving(endpoint):
    """Serve while the block runs."""
    async with asyncio.TaskGroup() as group:
        task = group.create_task(endpoint.run())
        yield
        task.cancel()


async def post(folder, text):
    """Send figures as a workload does; return the answer."""
    place = os.open(folder, os.O_PATH)
    try:
        path = f"/proc/self/fd/{place}/{SOCKET}"
        reader, writer = await asyncio.open_unix_connection(path)
    finally:
        os.close(place)
    body = text.encode()
    writer.write(b"POST / HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % len(body) + body)
    answer = await reader.read()
    writer.close()
    return answer


async def test_figures_are_given_out_once(tmp_path):
    """With their extremes since they were asked for last."""
    folder, endpoint = a_folder(tmp_path), CustomMetricsServer(tmp_path)
    endpoint.open()
    async with serving(endpoint):
        for value in (21, 80, 22):
            assert (await post(folder, f'{{"water_c": {value}}}')).startswith(OK)
        assert endpoint.take() == {"web/a": {"app_water_c": (21, 22, 80)}}
        assert endpoint.take() == {}


async def test_a_long_path_is_no_matter(tmp_path):
    """The kernel takes 108 letters; names alone may have more."""
    folder = a_folder(tmp_path, f"{'d' * 63}/{'w' * 63}")
    endpoint = CustomMetricsServer(tmp_path)
    endpoint.open()
    async with serving(endpoint):
        assert (await post(folder, '{"a": 1}')).startswith(OK)


async def test_one_that_says_nothing_holds_up_no_other(tmp_path):
    """Each workload has a socket of its own; a silent request is given up."""
    silent, busy = a_folder(tmp_path), a_folder(tmp_path, "web/b")
    endpoint = CustomMetricsServer(tmp_path)
    endpoint.open()
    async with serving(endpoint):
        held = os.open(silent, os.O_PATH)
        path = f"/proc/self/fd/{held}/{SOCKET}"
        _, writer = await asyncio.open_unix_connection(path)
        assert (await post(busy, '{"a": 1}')).startswith(OK)
        assert (await post(silent, '{"a": 1}')).startswith(OK)
        writer.close()
        os.close(held)


async def test_figures_do_not_pile_up(tmp_path):
    """New names with each request would fill the memory."""
    folder, endpoint = a_folder(tmp_path), CustomMetricsServer(tmp_path)
    endpoint.open()
    async with serving(endpoint):
        for start in (0, 20):
            names = range(start, start + 20)
            answer = await post(folder, str({f"a{n}": 1 for n in names}).replace("'", '"'))
        assert b"at most 32" in answer


async def test_a_restart_listens_again_where_containers_look(tmp_path):
    """They see the folder, not the socket that was."""
    folder = a_folder(tmp_path)
    before = CustomMetricsServer(tmp_path)
    before.open()
    before.close()
    endpoint = CustomMetricsServer(tmp_path)
    endpoint.open()
    async with serving(endpoint):
        assert (await post(folder, '{"a": 1}')).startswith(OK)


def test_a_workload_that_is_not_root_gets_there(tmp_path):
    """The daemon's own umask keeps everybody out."""
    folder, endpoint = a_folder(tmp_path), CustomMetricsServer(tmp_path)
    folder.chmod(0o700)
    endpoint.open()
    modes = [stat.S_IMODE(p.stat().st_mode) for p in (folder, folder / SOCKET)]
    endpoint.close()
    assert modes == [0o755, 0o666]


def test_folders_of_ended_deployments_go(tmp_path):
    """The others are still mounted."""
    kept, ended = a_folder(tmp_path), a_folder(tmp_path, "old/a")
    CustomMetricsServer(tmp_path).sweep({"web"})
    assert kept.exists()
    assert not ended.exists()
    with suppress(FileNotFoundError):
        CustomMetricsServer(tmp_path / "none").sweep(set())
