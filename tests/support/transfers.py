"""Moves a file to and from a container, with `edgectl cp` or over TCP, and verifies it."""

import hashlib
import os
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SINK_PORT, SOURCE_PORT = 8081, 8082
REMOTE_FILE = "files:/tmp/blob"
MANIFEST = f"""
name = "files"
[workload.files]
image = "REGISTRY/web:1"
ports = [{SINK_PORT}, {SOURCE_PORT}]
entrypoint = [
    "sh", "-c", "nc -ll -p {SINK_PORT} -e md5sum & nc -ll -p {SOURCE_PORT} -e cat /tmp/blob"
]
"""
TIMEOUT = 300.0
Address = tuple[str, int]


def write_small_files(folder: Path, count: int) -> None:
    """Write text files of 1,200 bytes, 200 in each subfolder."""
    for number in range(count):
        subfolder = folder / str(number // 200)
        subfolder.mkdir(parents=True, exist_ok=True)
        (subfolder / f"{number}.json").write_text(os.urandom(600).hex())


def upload(sink: Address, content: bytes) -> None:
    with socket.create_connection(sink, TIMEOUT) as connection, connection.makefile() as reply:
        connection.sendall(content)
        connection.shutdown(socket.SHUT_WR)
        assert reply.read(32) == hashlib.md5(content, usedforsecurity=False).hexdigest()


def download(source: Address, expected: bytes) -> None:
    with (
        socket.create_connection(source, TIMEOUT) as connection,
        connection.makefile("rb") as reply,
    ):
        assert reply.read() == expected


@contextmanager
def forwarded_address(process: subprocess.Popen[str]) -> Iterator[Address]:
    """Yield the address at which `edgectl port-forward` listens, and end it afterwards."""
    with process:
        try:
            assert process.stderr is not None
            ports = (port for line in process.stderr for port in re.findall(r"0\.1:(\d+)", line))
            yield "127.0.0.1", int(next(ports))
        finally:
            process.terminate()
