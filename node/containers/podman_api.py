"""One request to Podman's API socket, and the one place its failures are named.

The only import of podman-py, and of it only the session over a Unix socket
(`podman.api.client`): its domain objects cost 4 MiB of memory and 150 ms of start for
what is one JSON body each. Every request is a connection of its own: the service of a
socket-activated Podman leaves when idle, and a kept connection keeps it for ever.

Calls block, so `call` makes them in a thread of their own. Not in a pool: a pool is
full when a handful of pulls wait for a slow registry, and then no crash is repaired; it
keeps its threads' memory when idle; and it holds up the end of the process until its
last call returns. A thread costs 0.1 ms, and these are daemons.
"""

import asyncio
import importlib.util
import re
import shutil
import sys
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from threading import Thread
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar

import msgspec

from edge.errors import RuntimeFailure, Unreachable
from edge.model import MIB

if TYPE_CHECKING:
    from podman.api.client import APIClient, APIResponse

VERSION = "4.0.0"
"""The oldest API we speak; Podman 4.0 and later serve it, 5.x too."""
ANSWER_MAX = 16 * MIB
"""Bytes of an answer: a list of a thousand containers takes about one MiB."""
CHUNK = 64 * 1024
CONNECT_AFTER = 10.0
"""Seconds for the socket to accept; the kernel does it before the service runs."""
REPLY_AFTER = 60.0
"""Seconds for an ordinary answer; a start on a small busy board takes 5."""
COMPLAINT_MAX = 500
MISSING = re.compile(r"statfs (/.{0,400}): no such file or directory")
"""How Podman says that a path of a manifest's `volumes` is not there."""
GUESSERS = ("chardet", "charset_normalizer")
"""Guess in which encoding text is. We read bytes; without them requests takes 3 MiB
less."""
OK, NOT_MODIFIED, REFUSED, NOT_FOUND, SERVER_FAILED = 200, 304, 400, 404, 500


class Reply(NamedTuple):
    """What the service said: HTTP status and body."""

    status: int
    body: bytes

    def json(self) -> Any:  # noqa: ANN401 - the JSON boundary
        """Return the decoded body; raise `RuntimeFailure` for what is not JSON."""
        try:
            return msgspec.json.decode(self.body)
        except msgspec.MsgspecError as error:
            raise RuntimeFailure(f"cannot read Podman's answer: {error}") from error


class Call(NamedTuple):
    """One call: ``path`` is below ``/libpod``; ``within`` is seconds of silence.

    A ``body`` of bytes is an archive, all others are sent as JSON.
    """

    method: str
    path: str
    query: Mapping[str, str] = {}
    body: object = None
    within: float = REPLY_AFTER


UNLISTED = "__"
"""How names end of containers through which a volume is copied."""
CONTAINERS = Call(
    "GET", "/containers/json", {"all": "true", "filters": '{"name":["[^_]_?$"]}'}
)
"""All others: a list with one of them would wait until its copy is over, and Podman 4
cannot leave out by a label."""


class PodmanApi:
    """The service behind one socket."""

    def __init__(self, url: str) -> None:
        """Remember where (``unix:///run/podman/podman.sock``); connect to nothing."""
        self.url = url
        self._session: APIClient | None = None

    def load(self) -> None:
        """Import podman-py now: 0.1 s that the first request need not wait for."""
        if self._session is None:
            self._session = _client_class()(base_url=self.url, version=VERSION)

    def call(self, request: Call, *, missing_is_fine: bool = False) -> Reply:
        """Make one request and return its answer.

        Raises `Unreachable` when nobody answers, `RuntimeFailure` when Podman could not
        do it; what does not exist is a failure too, unless ``missing_is_fine``.
        """
        answer = self._exchange(request)
        is_missing = answer.status == NOT_FOUND and missing_is_fine
        if answer.status >= REFUSED and not is_missing:
            what = f"{request.method} {request.path}"
            raise RuntimeFailure(f"cannot {what}: {complaint(answer)}")
        return answer

    def _exchange(self, request: Call) -> Reply:
        try:
            return self._send(request)
        except OSError as error:
            cause = _root_cause(error)
            if isinstance(cause, FileNotFoundError | ConnectionRefusedError):
                raise self._unreachable(cause) from error
            if isinstance(cause, TimeoutError):
                problem = f"cannot wait for Podman's {request.path}: nothing came in "
                raise Unreachable(f"{problem}{request.within:g} s") from error
        # It was about to leave and closed on us; its socket starts it again. All we
        # ask for may be asked twice.
        try:
            return self._send(request)
        except OSError as error:
            raise self._unreachable(_root_cause(error)) from error

    def _send(self, request: Call) -> Reply:
        """Send and read; whatever fails on the way is an OSError."""
        self.load()
        assert self._session is not None  # noqa: S101 - load() made it
        body, kind = request.body, "application/json"
        if isinstance(body, bytes):
            kind = "application/x-tar"
        elif body is not None:
            body = msgspec.json.encode(body)
        send = {
            "GET": self._session.get,
            "HEAD": self._session.head,
            "POST": self._session.post,
            "PUT": self._session.put,
            "DELETE": self._session.delete,
        }[request.method]
        more = {"data": body} if body is not None else {}
        reply = send(
            request.path,
            params=dict(request.query),
            headers={"Connection": "close", "Content-Type": kind},
            timeout=(CONNECT_AFTER, request.within),
            stream=True,
            **more,
        )
        try:
            return Reply(reply.status_code, _read(reply))
        finally:
            reply.close()

    def _unreachable(self, cause: BaseException) -> Unreachable:
        advice = "is podman.socket enabled and started?"
        if shutil.which("podman") is None:
            advice = "it is not installed: install the package podman"
        return Unreachable(f"cannot reach Podman at {self.url}: {cause}; {advice}")


def complaint(answer: Reply) -> str:
    """Return what Podman said went wrong, in one line."""
    try:
        said = msgspec.json.decode(answer.body)
        text = str(said["message"])
    except (msgspec.MsgspecError, KeyError, TypeError):
        text = answer.body.decode("utf-8", "replace") or f"status {answer.status}"
    if missing := MISSING.search(text):
        text = f"there is no {missing[1]} on this device: make it, or name a volume"
    return " ".join(text.split())[:COMPLAINT_MAX]


def _read(reply: "APIResponse") -> bytes:
    parts, size = [], 0
    for chunk in reply.iter_content(CHUNK):
        size += len(chunk)
        if size > ANSWER_MAX:
            problem = f"cannot read Podman's answer: more than {ANSWER_MAX} bytes"
            raise RuntimeFailure(problem)
        parts.append(chunk)
    return b"".join(parts)


def _root_cause(error: BaseException) -> BaseException:
    """Return the first thing that went wrong below the wrappings of three libraries."""
    cause: BaseException | None = error
    while cause is not None:
        error, cause = cause, cause.__cause__ or cause.__context__
    return error


def _client_class() -> "type[APIClient]":
    """Return podman-py's API session without importing its domain objects.

    ``import podman`` imports all of them. An empty package of that name with the right
    path lets Python find the one module below it.
    """
    if "podman" not in sys.modules:
        spec = importlib.util.find_spec("podman")
        package = ModuleType("podman")
        package.__path__ = list((spec and spec.submodule_search_locations) or [])
        package.__spec__ = spec  # or nobody can ask any more whether it is installed
        sys.modules["podman"] = package
    with _hidden(*GUESSERS):
        from podman.api.client import APIClient

    return APIClient


@contextmanager
def _hidden(*modules: str) -> Iterator[None]:
    """Let an import do without what it can do without."""
    hidden = [each for each in modules if each not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # requests would rather have one
            yield
    finally:
        for each in hidden:
            del sys.modules[each]


P = ParamSpec("P")
T = TypeVar("T")


async def call(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Return what ``function`` returns, or raise what it raises.

    Cancelled, this stops waiting; the call itself goes on to its own end.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def work() -> None:
        try:
            result = function(*args, **kwargs)
        except Exception as error:  # noqa: BLE001 - handed to whoever waits
            tell(future.set_exception, error)
        else:
            tell(future.set_result, result)

    def tell(deliver: Callable[..., None], outcome: object) -> None:
        with suppress(RuntimeError):  # the loop is closed: nobody waits any more
            loop.call_soon_threadsafe(_deliver, future, deliver, outcome)

    Thread(target=work, name=function.__name__, daemon=True).start()
    return await future


def _deliver(
    future: asyncio.Future[T], deliver: Callable[..., None], outcome: object
) -> None:
    if not future.done():
        deliver(outcome)
