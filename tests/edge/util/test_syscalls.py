import os
import select
import signal
import subprocess
from pathlib import Path

import pytest

from edge.util import syscalls


@pytest.fixture(autouse=True, params=["as built", "without the functions"])
def _python(request, monkeypatch):
    if request.param != "as built":
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.delattr(os, "memfd_create", raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)


def test_a_pidfd_signals_its_process_and_reports_the_exit():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        with os.fdopen(syscalls.pidfd_open(child.pid)) as pidfd:
            assert not os.get_inheritable(pidfd.fileno())
            assert select.select([pidfd], [], [], 0)[0] == []
            syscalls.pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
            assert select.select([pidfd], [], [], 30)[0] == [pidfd]
            assert child.wait() == -signal.SIGTERM
            with pytest.raises(ProcessLookupError):
                syscalls.pidfd_send_signal(pidfd.fileno(), signal.SIGTERM)
        with pytest.raises(ProcessLookupError):
            syscalls.pidfd_open(child.pid)


def test_a_huge_pid_does_not_name_another_process():
    with pytest.raises(OverflowError):
        syscalls.pidfd_open(2**32 + os.getpid())


def test_a_memory_file_can_be_opened_by_path_and_is_not_inherited():
    with os.fdopen(syscalls.memfd_create("test"), "wb", buffering=0) as file:
        file.write(b"content")
        assert Path(f"/proc/self/fd/{file.fileno()}").read_bytes() == b"content"
        assert not os.get_inheritable(file.fileno())
