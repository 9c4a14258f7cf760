"""Supervises the built-in Mosquitto broker, which starts and stops with the hub.

- It never outlives the hub: the kernel kills it with its parent. If one was left behind
  anyway, the next hub stops it first, identified by PID and start time.
- It is restarted with exponential back-off. A database that prevents it from starting
  is moved aside; hub and devices republish everything in it.
- Its output cannot fill a disk: the last lines are kept in memory, and each line is
  passed to ``log``.
- This module writes every file it reads. When started by root it runs as its own
  account if possible, which can read those files and write only its database.

To cut off a revoked client, call `Mosquitto.reload` with the new revocation list and
then `disconnect_client`, which closes the open connection. A reconnect is then refused.
"""

import asyncio
import os
import signal
import ssl
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import ConfigError, StoreError, Unreachable
from edge.mqtt import connection, dial
from edge.mqtt.connection import MqttConnection
from edge.mqtt.dial import CertificateCheck, DialTarget
from edge.names import FleetName
from edge.util import files, text_utils
from edge.util.async_events import wait_for_event
from edge.util.files import PRIVATE_FOLDER_MODE, PRIVATE_MODE
from edge.util.units import MIB
from hub.broker import child_process, mosquitto_config
from hub.broker.mosquitto_config import CONFIG_FILE, DATABASE_FILE, STATE_FOLDER, BrokerSettings

PROGRAM = "mosquitto"
ACCOUNT = "mosquitto"  # as in Debian's package
PID_FILE = "pid"
READY_LOG_SUFFIX = "running"  # the last word of "mosquitto version 2.0.11 running"
RELOADED_LOG_LINE = "Reloading config."
DATABASE_ERROR_LOG_TEXT = "open database"  # "Error: Couldn't open database."
# Signals sent from outside; an exit by any other signal is a crash.
NON_CRASH_SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGKILL, signal.SIGUSR1}
LOG_LINES_MAX = 50
MAX_LOG_LINE_LENGTH = 512
CORRUPT_DB_PREFIX = f"{DATABASE_FILE}.corrupt-"
MAX_CORRUPT_DATABASES_KEPT = 3
LOADING_DB_FILE = f"{DATABASE_FILE}.loading"
"""A hard link to the database while the broker starts: Mosquitto 2.1 replaces a corrupt one."""
RESTART_DELAY_MIN = 0.1
RESTART_DELAY_MAX = 10.0
BACKOFF_RESET_AFTER = 30.0  # seconds of uptime that reset the restart delay
RELOAD_TIMEOUT = 2.0
CLIENT_DISCONNECT_TIMEOUT = 2.0  # seconds per step; a revocation may take five in total
SPARE_FILE_DESCRIPTORS = 200  # open files in addition to the connections
MAX_FILE_BYTES = 16 * MIB  # a revocation list of 400,000 certificates
GROUP_FILE_MODE = 0o640
GROUP_FOLDER_MODE = 0o750


class SupervisorConfig(Struct, frozen=True, kw_only=True):
    """How to run the built-in broker: its configuration, fleet and command."""

    config: BrokerSettings
    fleet: FleetName
    command: tuple[str, ...] = ("mosquitto",)
    """The command that starts Mosquitto, without the ``-c FILE`` argument.

    A wrapper script must ``exec`` Mosquitto, or the hub cannot stop it.
    """


class BrokerCredentials(Struct, frozen=True, kw_only=True):
    """The broker's PEM certificates, key and CRL, and the names of its read-only clients."""

    ca: bytes
    certificate: bytes
    key: bytes
    crl: bytes
    viewers: tuple[str, ...] = ()


class Mosquitto:
    """A supervised Mosquitto process: start `run` as a task, then wait for `ready`.

    ``lines`` is its latest output, and ``starts`` counts its starts.
    """

    def __init__(
        self,
        settings: SupervisorConfig,
        credentials: BrokerCredentials,
        *,
        log: Callable[[str], None] = lambda _: None,
    ) -> None:
        self.ready = asyncio.Event()
        self.lines: deque[str] = deque(maxlen=LOG_LINES_MAX)
        self.starts = 0
        self._settings = settings
        self._credentials = credentials
        self._log = log
        self._folder = Path(settings.config.folder)
        is_default = settings.command == (PROGRAM,)
        can_switch = is_default and child_process.can_run_as_account(ACCOUNT, self._folder)
        self._account = ACCOUNT if can_switch else ""
        self._reloaded = asyncio.Event()
        self._process: asyncio.subprocess.Process | None = None

    @property
    def pid(self) -> int | None:
        """The broker's PID, or None while it is not running."""
        if self._process is None or self._process.returncode is not None:
            return None
        return self._process.pid

    async def run(self) -> None:
        """Keep the broker running until cancelled, then stop it.

        Call this on the main thread: the kernel kills the broker when the thread that
        started it exits. Raises `ConfigError` if the program is missing, and
        `StoreError` if its folder cannot be written at the first start.
        """
        loop = asyncio.get_running_loop()
        delay = RESTART_DELAY_MIN
        await child_process.stop_orphan(self._folder / PID_FILE)
        self._write_files()
        try:
            while True:
                started = loop.time()
                await self._run_once()
                if loop.time() - started > BACKOFF_RESET_AFTER:
                    delay = RESTART_DELAY_MIN
                self._log_line(f"mosquitto exited; restarting in {delay:g} s")
                await asyncio.sleep(delay)
                delay = min(delay * 2, RESTART_DELAY_MAX)
        finally:
            if self._process is not None:
                await child_process.stop_process(self._process)

    async def reload(self, credentials: BrokerCredentials) -> None:
        """Make Mosquitto load new certificates, revocation list and ACL without a restart.

        Connected clients stay connected (see `disconnect_client`), and new connections are checked
        against the new files. Returns once the broker has reloaded, or after 2 s. A broker that is
        down reads the files when it starts.
        """
        self._credentials = credentials
        self._write_files()
        self._reloaded.clear()
        if self._signal(signal.SIGHUP) and self.ready.is_set():
            await wait_for_event(self._reloaded, RELOAD_TIMEOUT)

    async def _run_once(self) -> None:
        """Start the broker, read its output, and return when it exits."""
        self._link_database()
        self._process = process = await self._start()
        self.starts += 1
        with suppress(StoreError):  # disk full; the kernel still ties it to the hub
            child_process.write_pid_file(self._folder / PID_FILE, process.pid)
        try:
            if process.stderr is not None:
                await self._read_output(process.stderr)
        finally:
            was_ready = self.ready.is_set()
            self.ready.clear()
        code = await process.wait()
        if not was_ready and self._is_database_failure(code):
            try:
                self._move_database()
            except (OSError, StoreError) as error:
                self._log_line(f"cannot rename the corrupt broker database: {error}")

    async def _start(self) -> asyncio.subprocess.Process:
        program, *arguments = self._settings.command
        config_file = str(self._folder / CONFIG_FILE)
        argv = (child_process.find_program(program), *arguments, "-c", config_file)
        try:
            process = await asyncio.create_subprocess_exec(
                *child_process.with_parent_death_signal(argv, self._account),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.DEVNULL,
                stderr=asyncio.subprocess.PIPE,
            )
        except OSError as error:
            raise ConfigError(f"cannot start the broker: {error}") from error
        connections = self._settings.config.limits.connections_max
        child_process.raise_open_file_limit(process.pid, connections + SPARE_FILE_DESCRIPTORS)
        return process

    async def _read_output(self, output: asyncio.StreamReader) -> None:
        self.lines.clear()
        while True:
            try:
                line = await output.readline()
            except ValueError:  # longer than asyncio's buffer: not worth keeping
                continue
            if not line:
                return
            self._handle_line(line.decode("utf-8", "replace").rstrip())

    def _handle_line(self, line: str) -> None:
        if line.endswith(READY_LOG_SUFFIX):
            self._unlink_database()
            self.ready.set()
        if line == RELOADED_LOG_LINE:
            self._reloaded.set()
        self._log_line(line)

    def _log_line(self, line: str) -> None:
        clean = text_utils.replace_unprintable(line[:MAX_LOG_LINE_LENGTH])
        self.lines.append(clean)
        self._log(clean)

    def _signal(self, number: signal.Signals) -> bool:
        if self._process is None or self._process.returncode is not None:
            return False
        self._process.send_signal(number)
        return True

    def _write_files(self) -> None:
        """Write the broker's changed files, and make them readable by its account."""
        credentials = self._credentials
        keeps_root = os.geteuid() == 0 and not self._account
        config = replace(self._settings.config, keeps_root=keeps_root, is_builtin=True)
        config_text = mosquitto_config.render_config(config)
        rules = mosquitto_config.render_acl(self._settings.fleet, credentials.viewers)
        try:
            self._make_folders()
            for name, content in (
                (mosquitto_config.CA_FILE, credentials.ca),
                (mosquitto_config.CERT_FILE, credentials.certificate),
                (mosquitto_config.KEY_FILE, credentials.key),
                (mosquitto_config.CRL_FILE, credentials.crl),
                (mosquitto_config.ACL_FILE, rules.encode()),
                (CONFIG_FILE, config_text.encode()),
            ):
                self._write(self._folder / name, content)
        except OSError as error:
            raise StoreError(f"cannot write {self._folder}: {error.strerror}") from error

    def _make_folders(self) -> None:
        for folder, mode in (
            (self._folder, GROUP_FOLDER_MODE if self._account else PRIVATE_FOLDER_MODE),
            (self._folder / STATE_FOLDER, PRIVATE_FOLDER_MODE),
        ):
            folder.mkdir(mode=PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
            folder.chmod(mode)
            is_state = folder.name == STATE_FOLDER
            child_process.chown_to_account(folder, self._account, as_owner=is_state)

    def _write(self, path: Path, content: bytes) -> None:
        if files.read(path, at_most=MAX_FILE_BYTES) != content:
            files.write(path, content, mode=GROUP_FILE_MODE if self._account else PRIVATE_MODE)
        child_process.chown_to_account(path, self._account, as_owner=False)

    def _is_database_failure(self, code: int) -> bool:
        """Return whether a corrupt database probably caused Mosquitto to exit during start-up."""
        crashed = code < 0 and -code not in NON_CRASH_SIGNALS
        return crashed or any(DATABASE_ERROR_LOG_TEXT in line for line in self.lines)

    def _link_database(self) -> None:
        state = self._folder / STATE_FOLDER
        self._unlink_database()
        with suppress(OSError):  # there is no database yet, or the disk is full
            os.link(state / DATABASE_FILE, state / LOADING_DB_FILE, follow_symlinks=False)

    def _unlink_database(self) -> None:
        with suppress(OSError):
            (self._folder / STATE_FOLDER / LOADING_DB_FILE).unlink()

    def _move_database(self) -> None:
        """Rename a corrupt Mosquitto database, keeping the newest few such files for diagnosis."""
        database = self._folder / STATE_FOLDER / DATABASE_FILE
        if not database.exists():
            return
        paths = database.parent.glob(f"{CORRUPT_DB_PREFIX}*")
        suffixes = (path.name.removeprefix(CORRUPT_DB_PREFIX) for path in paths)
        older = sorted(int(suffix) for suffix in suffixes if suffix.isdigit())
        number = older[-1] + 1 if older else 1
        loaded = database.with_name(LOADING_DB_FILE)
        original = loaded if loaded.exists() else database
        original.rename(database.with_name(f"{CORRUPT_DB_PREFIX}{number}"))
        files.remove(database)
        for old in older[: -MAX_CORRUPT_DATABASES_KEPT + 1]:
            files.remove(database.with_name(f"{CORRUPT_DB_PREFIX}{old}"))
        self._log_line(f"cannot load the broker database: moved to {CORRUPT_DB_PREFIX}{number}")


async def disconnect_client(
    host: str,
    port: int,
    name: str,
    *,
    tls: ssl.SSLContext,
    check_certificate: CertificateCheck | None = None,
) -> None:
    """Make any MQTT broker disconnect the client ``name`` and drop its session.

    ``tls`` authenticates as ``name`` with a certificate from
    `hub.keys.authority.issue_disconnect_certificate`.
    The revocation list must already be in force, or the client reconnects. Raises `Unreachable` or
    `TrustError`.
    """
    route = DialTarget(host, port)
    timeout = CLIENT_DISCONNECT_TIMEOUT
    stream = await dial.open_socket(
        host, route, tls=tls, check_certificate=check_certificate, within=timeout
    )
    settings = connection.MqttSettings(
        host=host, port=port, client_id=name, response_timeout=timeout
    )
    client = MqttConnection(settings, stream, lambda _, __: True)
    try:
        if await client.connect() is None:
            reason = client.ended.result().reason
            raise Unreachable(f"cannot close the connection of {name}: {reason}")
        await client.disconnect()
    finally:
        client.close_and_wake_waiters("closed by the hub")
