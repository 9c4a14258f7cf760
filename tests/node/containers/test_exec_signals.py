"""Signals reach a command's children, whether or not the command leads a process group."""

import os
import signal
import subprocess
from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from node.containers import exec_signals, processes
from tests.support.labs import wait

SCRIPT = "(trap '' HUP; exec sh -c 'echo $$; exec sleep 600'); true"


@contextmanager
def command_under_monitor(*, is_leader):
    """Yield a process that stands for conmon, a command, and the PID of the command's child."""
    with subprocess.Popen(("sleep", "600"), process_group=0) as monitor:
        group = 0 if is_leader else monitor.pid
        argv = ("sh", "-c", SCRIPT)
        with subprocess.Popen(argv, stdout=subprocess.PIPE, process_group=group) as command:
            child = int(command.stdout.readline())
            try:
                yield monitor, command, child
            finally:
                monitor.kill()
                if not processes.has_exited(child):
                    os.kill(child, signal.SIGKILL)


@pytest.mark.parametrize("is_leader", [True, False])
def test_child_is_killed_after_its_parent_has_exited_and_the_monitor_survives(is_leader):
    with command_under_monitor(is_leader=is_leader) as (monitor, command, child):
        group = exec_signals.find_group(command.pid)
        exec_signals.signal_group(group, signal.SIGHUP)
        assert command.wait(30) == -signal.SIGHUP
        assert not processes.has_exited(child)
        exec_signals.signal_group(group, signal.SIGKILL)
        wait(lambda: processes.has_exited(child), "the child to exit", within=30)
        monitor.terminate()
        assert monitor.wait() == -signal.SIGTERM


def test_group_members_outside_the_container_are_not_signalled():
    with command_under_monitor(is_leader=False) as (_, helper, _):
        group = replace(exec_signals.find_group(helper.pid), cgroup="0::/container\n")
        exec_signals.signal_group(group, signal.SIGKILL)
        helper.terminate()
        assert helper.wait() == -signal.SIGTERM
