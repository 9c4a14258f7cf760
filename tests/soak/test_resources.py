"""The soak test's count of open files, on real processes."""

import os
import subprocess
from contextlib import ExitStack, contextmanager

from edge.util import syscalls
from tests.soak import resources


@contextmanager
def process(*descriptors):
    """Yield the ID of an idle process that has these files open."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(("sh", "-c", "echo; read _"), pass_fds=descriptors, **pipes) as child:
        child.stdout.readline()
        yield child.pid


def open_files(folder, *descriptors):
    with process(*descriptors) as pid:
        sample = resources.sample_daemon(subprocess.getoutput, "n1", pid, [str(folder)])
    return sample[f"process {pid} on n1", "open_files"]


def test_only_a_leaked_pidfd_counts_as_an_open_file(tmp_path):
    baseline = open_files(tmp_path)
    with ExitStack() as stack:
        with process() as container:
            first, second = syscalls.pidfd_open(container), syscalls.pidfd_open(container)
            stack.callback(os.close, first)
            stack.callback(os.close, second)
            assert open_files(tmp_path, first) == baseline
            assert open_files(tmp_path, first, second) == baseline + 1
        assert open_files(tmp_path, first) == baseline + 1
