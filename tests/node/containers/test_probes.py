"""Health probes against real loopback sockets."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest

from edge.model import Health, Port
from edge.services.egress import EgressPolicy
from node.containers.probes import ProbeContext, Prober
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import a_container, a_replica, a_workload

CONTAINER = a_container(a_replica())


@asynccontextmanager
async def server(answer: bytes, requests: list[bytes] | None = None) -> AsyncIterator[int]:
    """Yield the port of a server that reads a request and sends ``answer``."""
    serving: set = set()

    async def serve(reader, writer) -> None:
        serving.add(asyncio.current_task())
        request = await reader.readline()
        while request and not request.endswith(b"\r\n\r\n"):
            request += await reader.readline()
        if requests is not None:
            requests.append(request)
        writer.write(answer)
        if not answer:
            await reader.read()
        writer.close()
        with suppress(ConnectionError):
            await writer.wait_closed()

    listening = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with listening:
        yield listening.sockets[0].getsockname()[1]
    # Every connection has ended by now on our side; let the server notice.
    await asyncio.gather(*serving)


async def probe_once(health: Health, runtime: FakeRuntime | None = None, **workload) -> str:
    prober = Prober(runtime or FakeRuntime())
    return await prober.probe(CONTAINER, a_workload(health=health, **workload))


@pytest.mark.parametrize(
    ("answer", "problem"),
    [
        (b"HTTP/1.1 200 OK\r\n\r\nbody", ""),
        (b"HTTP/1.0 302 Found\r\n\r\n", ""),
        (b"HTTP/1.1 404 Not Found\r\n\r\n", "answered 404"),
        (b"HTTP/1.1 500\r\n\r\n", "answered 500"),
        (b"SSH-2.0-OpenSSH\r\n", "the answer is not HTTP"),
        (b"HTTP/1.1 \xff\xff\xff\r\n\r\n", "the answer is not HTTP"),
        (b"no end of line", "the answer is not HTTP"),
        (b"HTTP/1.1 200 " + b"x" * 2000 + b"\r\n", "the answer is not HTTP"),
        (b"x" * 100_000, "the answer is not HTTP"),
    ],
)
async def test_http_probe_checks_the_status_line(answer, problem):
    async with server(answer) as port:
        assert await probe_once(Health(http=f"http://:{port}/healthz")) == problem


async def test_http_probe_reads_a_status_line_that_arrives_in_parts():
    async def serve(reader, writer) -> None:
        await reader.readuntil(b"\r\n\r\n")
        for byte in b"HTTP/1.1 503 Busy\r\n":
            writer.write(bytes([byte]))
            await asyncio.sleep(0)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as listening:
        port = listening.sockets[0].getsockname()[1]
        assert await probe_once(Health(http=f"http://:{port}/")) == "answered 503"


async def test_http_probe_closes_the_connection_without_a_reset():
    """Many servers log an error for each connection that is reset."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve() -> bytes:
            with listening.accept()[0] as connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + b"x" * 10_000)
                return connection.recv(1)

        health = Health(http=f"http://:{listening.getsockname()[1]}/")
        assert await asyncio.gather(probe_once(health), asyncio.to_thread(serve)) == ["", b""]


async def test_http_probe_sends_path_query_and_host():
    requests: list[bytes] = []
    async with server(b"HTTP/1.1 200 OK\r\n\r\n", requests) as port:
        workload = a_workload(health=Health(http=f"http://127.0.0.1:{port}/a?b=c"))
        policy = EgressPolicy(has_host_access=True)
        await Prober(FakeRuntime()).probe(CONTAINER, workload, lambda: policy)
    assert requests[0].startswith(b"GET /a?b=c HTTP/1.1\r\nHost: 127.0.0.1:")


async def test_http_probe_times_out():
    async with server(b"") as port:
        health = Health(http=f"http://:{port}/", timeout=0.1)
        assert await probe_once(health) == "no answer within 0.1 s"


async def test_tcp_probe_needs_only_a_connection():
    async with server(b"x") as port:
        assert await probe_once(Health(tcp=f":{port}")) == ""


async def test_closed_port_fails_the_probe():
    async with server(b"x") as port:
        pass
    refused = f"cannot connect to :{port}: Connection refused"
    assert await probe_once(Health(tcp=f":{port}")) == refused
    assert await probe_once(Health(http=f"http://:{port}/x")) == refused


async def test_command_probe_checks_the_exit_code():
    health = Health(command=("check", "it"))
    runtime = FakeRuntime()
    problems = []
    for runtime.exit_code in (0, 3, -1):
        problems.append(await probe_once(health, runtime))
    failed = "health check check ended with exit code 3"
    assert problems == ["", failed, "cannot run the health command"]


async def test_probe_fails_without_an_address():
    runtime = FakeRuntime()
    runtime.ip = ""
    assert "no address" in await probe_once(Health(tcp=":80"), runtime)


async def test_host_network_is_probed_on_loopback():
    runtime = FakeRuntime()
    async with server(b"x") as port:
        assert await probe_once(Health(tcp=f":{port}"), runtime, network="host") == ""
    assert runtime.asked == []


async def test_address_is_looked_up_once_per_process():
    """Otherwise every probe would start Podman's service."""
    runtime = FakeRuntime()
    prober = Prober(runtime)
    async with server(b"x") as port:
        workload = a_workload(health=Health(tcp=f":{port}"))
        for _ in range(3):
            await prober.probe(CONTAINER, workload)
        await prober.probe(a_container(a_replica(), pid=7), workload)
    assert len(runtime.asked) == 2


async def test_no_health_check_passes():
    assert await Prober(FakeRuntime()).probe(CONTAINER, a_workload()) == ""


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "localhost", "127.1", "2130706433", "[::ffff:7f00:1]"]
)
async def test_probe_without_host_access_cannot_reach_the_device(host):
    """The resolved address counts, however the manifest spells it."""
    requests: list[bytes] = []
    async with server(b"HTTP/1.1 200 OK\r\n\r\n", requests) as port:
        assert await probe_once(Health(http=f"http://{host}:{port}/do"))
        assert await probe_once(Health(tcp=f"{host}:{port}"))
    assert requests == []


async def test_probe_of_its_own_published_port_needs_no_host_access():
    """It goes to the container, and not to the program that has the host port."""
    async with (
        server(b"HTTP/1.1 500\r\n\r\n") as host_port,
        server(b"HTTP/1.1 200 OK\r\n\r\n") as container_port,
    ):
        ports = (Port(host=host_port, container=container_port),)
        assert await probe_once(Health(http=f"http://localhost:{host_port}/"), ports=ports) == ""


async def test_busy_probe_learns_the_reason_and_the_revision():
    requests: list[bytes] = []
    runtime = FakeRuntime()
    context = ProbeContext("update", 7)
    async with server(b"HTTP/1.1 200 OK\r\n\r\n", requests) as port:
        for health in (Health(http=f"http://:{port}/busy"), Health(command=("busy",))):
            await Prober(runtime).probe(CONTAINER, a_workload(health=health), context=context)
    assert b"\r\nEdge-Busy-Reason: update\r\nEdge-Busy-Revision: 7\r\n" in requests[0]
    assert runtime.env == ["EDGE_BUSY_REASON=update", "EDGE_BUSY_REVISION=7"]
