"""Run the networking commands nft, conntrack, wg and ip."""

import shutil
import subprocess

from edge.errors import RuntimeFailure
from edge.util.debug_log import debug

SEARCH_PATH = "/usr/sbin:/sbin:/usr/bin:/bin"
TIMEOUT = 30.0  # seconds; enough for a slow, busy board
MAX_ERROR_CHARS = 300


def run(
    program: str, *args: str, text: str = "", timeout: float = TIMEOUT
) -> subprocess.CompletedProcess[bytes]:
    """Run a command; raise `RuntimeFailure` if it cannot start or times out."""
    path = shutil.which(program, path=SEARCH_PATH)
    if path is None:
        raise RuntimeFailure(f"{program} is not installed")
    debug(program, "%s %s", program, " ".join(args))
    if program == "nft":  # the input of wg contains a private key
        for line in filter(str.strip, text.splitlines()):
            debug(program, "| %s", line.strip())
    try:
        result = subprocess.run(
            [path, *args], input=text.encode(), capture_output=True, check=False, timeout=timeout
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise RuntimeFailure(f"cannot run {program}: {error}") from error
    debug(program, "%s %s: exit code %s", program, args[0], result.returncode)
    return result


def run_checked(program: str, *args: str, text: str = "", timeout: float = TIMEOUT) -> None:
    """Run a command; raise `RuntimeFailure` with its error output if it fails."""
    result = run(program, *args, text=text, timeout=timeout)
    if result.returncode:
        stderr = result.stderr.decode(errors="replace").strip()[:MAX_ERROR_CHARS]
        reason = stderr or f"exit code {result.returncode}"
        raise RuntimeFailure(f"{program} {args[0]} failed: {reason}")
