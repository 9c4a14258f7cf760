"""The checks of a release on trial that both installers run: its dry run, and its restarts."""

from collections.abc import Callable
from contextlib import suppress

from edge.errors import ConfigError
from edge.install import system

TIMEOUT = 240  # seconds
RESTARTS_MAX = 3


def run_check(python: str, run_command: Callable[..., str] = system.run_command) -> None:
    """Raise `ConfigError` unless this Python's release can run its updater and a container.

    The test runs in a transient unit, because Podman cannot work in the updater's sandbox.
    """
    unit = ("--quiet", "--wait", "--pipe", "--collect", f"--property=RuntimeMaxSec={TIMEOUT}")
    try:
        run_command("systemd-run", *unit, python, "-Pm", "node.upgrade.main", "--check")
    except ConfigError as error:
        detail = str(error).partition("`: ")[2] or error
        raise ConfigError(f"the self-test failed: {detail}") from error


def find_crash_loop(run_command: Callable[..., str]) -> str:
    """Return a message if the daemon is in a crash loop, or ""."""
    with suppress(ConfigError, ValueError):  # if systemd is busy, the next poll asks again
        output = run_command("systemctl", "show", "--value", "-pNRestarts", "edge-node.service")
        if (restarts := int(output)) >= RESTARTS_MAX:
            return f"edge-node crashed {restarts} times"
    return ""
