"""An `edgectl` that stands by does what was typed, as if it had begun with it."""

import os
import pty
import select
import shlex
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from edge.ctl.command_server import client, server
from edge.ctl.home import agent, keys
from edge.ctl.output.exits import ExitCode
from tests.support import builders as a
from tests.support import hubs, registries
from tests.support.hubs import PATIENCE
from tests.support.labs import ROOT, wait

SEEDS = a.seed("sign operator") + a.seed("open operator")
LOADED = """
import sys
from edge.ctl.command_server import client
client.run(sys.argv[1:])
print("begins anew")
"""
WITHOUT = "from edge.ctl.startup import run_command; run_command()"
ANEW = "begins anew\n"
PASSWORD = "only-for-the-unlocking-shell"
CTRL_C, CTRL_Z = b"\3", b"\x1a"


@pytest.fixture
def home(monkeypatch, tmp_path):
    """A home in which a key is unlocked, and nothing of it left behind."""
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("DB_PASSWORD", PASSWORD)
    agent.add_key("operator", SEEDS, 60.0)
    server.start()
    yield tmp_path
    agent.lock()
    server.stop()
    for path in (agent.socket_path(), Path(client.socket_path())):
        wait(lambda path=path: not path.exists(), f"the end of {path.name}")


def typed(program, *words, **options):
    """Run a command, by the one that stands by or anew."""
    command = [sys.executable, "-c", program, *words]
    return subprocess.run(command, check=False, capture_output=True, text=True, **options)


def test_a_command_ends_as_it_would_without(home):
    """Its code, its words, and its files by the folder where it was typed."""
    (home / "here").mkdir()
    (home / "here" / "shop.toml").write_text("name = 1\n")
    for words in (("ps",), ("plan", "shop.toml"), ("get", "--help"), ("ps", "--no")):
        quick, slow = (typed(e, *words, cwd=home / "here") for e in (LOADED, WITHOUT))
        told = (slow.returncode, slow.stdout, slow.stderr)
        assert (quick.returncode, quick.stdout, quick.stderr) == told


def test_a_closed_stream_begins_anew(home):
    """A job of cron may have none."""
    command = f"exec {shlex.quote(sys.executable)} -c '{LOADED}' ps 2>&-"
    shell = ["sh", "-c", command]
    done = subprocess.run(shell, check=False, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (0, ANEW)


def test_it_heeds_what_is_typed_before_a_command(home):
    """Variables are those of whoever typed it."""
    chosen = {**os.environ, "EDGE_CONTEXT": "elsewhere"}
    assert "elsewhere" in typed(LOADED, "ps", env=chosen).stderr


@pytest.mark.parametrize("said", [bytes([signal.SIGINT]), b""], ids=["Ctrl-C", "gone"])
def test_who_stops_a_command_stops_it(said):
    """As if it were the command itself."""
    here, there = socket.socketpair()
    with here, there, subprocess.Popen(["sleep", "60"]) as command:
        here.sendall(said)
        here.shutdown(socket.SHUT_WR)
        code = server.wait_for_child(there, command.pid)
        command.returncode = code
    assert code == client.SIGNAL_EXIT_BASE + (signal.SIGINT if said else signal.SIGTERM)


def state(pid: int) -> str:
    """Return what the kernel says a process does: T for one that is stopped."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


class Person:
    """Somebody who types one command at a terminal, and reads what it says."""

    def __init__(self, *words):
        self.pid, self.terminal = pty.fork()
        if not self.pid:
            os.execl(sys.executable, sys.executable, "-c", LOADED, *words)  # noqa: S606
        self.seen = b""

    def reads(self, words):
        """Wait until it is on the screen."""
        while words.encode() not in self.seen:
            assert select.select([self.terminal], [], [], PATIENCE)[0], self.seen
            self.seen += os.read(self.terminal, 4096)

    def types(self, keys):
        """Press keys."""
        os.write(self.terminal, keys)

    def ended(self):
        """Return the exit code; whatever is left to read was said before."""
        with suppress(OSError):  # Linux: nobody has the other end any more
            while said := os.read(self.terminal, 4096):
                self.seen += said
        os.close(self.terminal)
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


@pytest.mark.long
def test_a_person_at_a_terminal_sees_no_difference(home):
    """Questions, a hidden passphrase, Ctrl-Z and `fg`, Ctrl-C."""
    phrase = home / "phrase"
    phrase.write_text("correct horse battery")
    manifest = home / "web.toml"
    with hubs.site(home) as site, registries.registry(home) as registry:
        site.extra = {"EDGE_HOME": str(home), keys.PASSPHRASE_VARIABLE: str(phrase)}
        site.edgectl("fleet", "init", "shop")
        proof = site.init()
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        registry.image("web", "1")
        image = f"{registry.name}/web:1"
        manifest.write_text(f'name = "web"\n[workload.w]\nimage = "{image}"\n')
        site.edgectl("deploy", str(manifest), "--allow-unplaced", code=None)

        person = Person("delete", "web")
        person.reads("Delete web? [y/N]: ")
        person.types(CTRL_Z)
        wait(lambda: state(person.pid) == "T", "Ctrl-Z")
        os.kill(person.pid, signal.SIGCONT)
        wait(lambda: state(person.pid) != "T", "`fg`")
        person.types(CTRL_C)
        assert person.ended() == ExitCode.INTERRUPTED
        assert b"stopped" in person.seen

        person = Person("delete", "web")
        person.reads("Delete web? [y/N]: ")
        person.types(b"y\n")
        person.reads("Passphrase of the operator key")
        person.types(phrase.read_bytes() + b"\n")
        assert person.ended() == ExitCode.OK, person.seen
        assert phrase.read_bytes() not in person.seen
        assert b"begins anew" not in person.seen
        assert site.rows("get", "deployments") == []


def test_whatever_is_unlike_begins_anew(home):
    """Other settings of Python, a shell's own files, other commands, no key."""
    other = {**os.environ, "PYTHONUTF8": "1"}
    assert typed(LOADED, "ps", env=other).stdout == ANEW
    assert typed(LOADED, "plan", "/dev/fd/63").stdout == ANEW
    assert typed(LOADED, "exec", "web").stdout == ANEW
    agent.lock()
    server.stop()
    assert typed(LOADED, "ps").stdout == ANEW


@pytest.mark.parametrize("prefix", ["ulimit -S -n 99; exec", "exec nice"])
def test_a_caller_with_other_limits_runs_in_its_own_process(home, prefix):
    """The command server would run the command without them."""
    shell = ["sh", "-c", f"{prefix} {sys.executable} -c '{LOADED}' ps"]
    done = subprocess.run(shell, check=False, capture_output=True, text=True)
    assert done.stdout == ANEW
    assert typed(LOADED, "ps").stdout != ANEW


def test_background_processes_do_not_keep_the_shells_variables(home):
    """Neither the key agent nor the command server; reading the agent's needs root."""
    environments = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.fsencode(home) in (process / "cmdline").read_bytes():
                environments.append((process / "environ").read_bytes())
    assert len(environments) >= 2
    assert not [each for each in environments if PASSWORD.encode() in each]
