"""A minimal client for Podman's API socket, with all its error handling.

This is the only module that calls podman-py; `podman_library` imports it. Each request opens its
own connection, because an open one would keep a socket-activated Podman from exiting when idle.

Requests block, so `run_in_thread` gives each a daemon thread (0.1 ms). A pool would
fill up with slow pulls and block crash recovery, keep its memory when idle, and delay
the process's exit.
"""

import asyncio
import re
import shutil
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from threading import Thread
from typing import IO, Any, NamedTuple

import msgspec
lazy from podman.api.client import APIClient, APIResponse

from edge.errors import RuntimeFailure, Unreachable
from edge.model import MIB
from edge.util import decoding
from edge.util.debug_log import debug
from node.containers import podman_library
lazy from node.encryption.store_guard import StoreGuard

API_VERSION = "4.0.0"
"""The oldest supported API version; Podman 4.0 and later serve it, including 5.x."""
MAX_RESPONSE_BYTES = 16 * MIB
"""The largest response accepted from Podman. A list of 1000 containers is about 1 MiB."""
CHUNK_BYTES = 64 * 1024
CONNECT_TIMEOUT = 10.0
"""Seconds to connect to Podman's socket. The kernel accepts even before the service starts."""
REPLY_TIMEOUT = 60.0
"""Seconds to wait for Podman's response. Starting a container on a busy board takes 5 s."""
MAX_ERROR_LENGTH = 500
DISK_FULL = "no space left on device"
MISSING_PATH_PATTERN = re.compile(r"statfs (/.{0,400}): no such file or directory")
"""Podman's error for a host path in `volumes` that does not exist."""
HTTP_BAD_REQUEST = 400
HTTP_NOT_FOUND = 404


class ConnectionLost(Unreachable):
    """Podman closed the connection, and may or may not have carried out the request."""


class PodmanReply(NamedTuple):
    """The HTTP status and body of a Podman API response."""

    status: int
    body: bytes
    path_stat: str = ""
    """For a file in a container, the header with its status: JSON in base64."""

    def json(self) -> Any:  # noqa: ANN401 - the JSON boundary
        """Return the decoded body; raise `RuntimeFailure` if it is not JSON."""
        try:
            return msgspec.json.decode(self.body)
        except decoding.DECODE_ERRORS as error:
            raise RuntimeFailure(f"cannot read Podman's answer: {error}") from error


class PodmanRequest(NamedTuple):
    """A Podman API request; ``path`` is below ``/libpod``.

    ``within`` is the read timeout in seconds. A ``body`` of bytes, or a function that yields
    bytes, is sent as a tar archive, any other as JSON.
    """

    method: str
    path: str
    query: Mapping[str, str] = {}
    body: object = None
    within: float = REPLY_TIMEOUT
    is_docker: bool = False
    """Whether the request is for the Docker-compatible API instead."""
    discards_output: bool = False
    """Whether the body of a successful response is read but not kept, and so has no size limit."""
    output: IO[bytes] | None = None
    """An empty file that gets the body of a successful response, which then has no size limit."""
    is_idempotent: bool = True
    """Whether the request may be sent again after Podman closed the connection."""

    def __str__(self) -> str:
        """Describe the request for the debug log, omitting all of the body but name and image."""
        body = self.body if isinstance(self.body, dict) else {}
        shown = {**self.query, **{key: body[key] for key in ("name", "image") if key in body}}
        return " ".join((self.method, self.path, *(f"{k}={v}" for k, v in shown.items())))


HELPER_SUFFIX = "__"
"""Name suffix of temporary helper containers, such as those that copy a volume or run restic."""
LIST_CONTAINERS_REQUEST = PodmanRequest(
    "GET", "/containers/json", {"all": "true", "filters": '{"name":["[^_]_?$"]}'}
)
"""Lists all containers except helpers, which would block the list while they copy.

The filter uses names, because Podman 4 cannot exclude by label.
"""


class PodmanApi:
    """A client for one Podman API socket."""

    def __init__(self, url: str, guard: StoreGuard | None = None) -> None:
        """Store the URL (``unix:///run/podman/podman.sock``) without connecting.

        On an encrypted device, ``guard`` refuses every request while the store is locked or plain.
        """
        self.url = url
        self._guard = guard
        self.version = ""
        """Podman's version, according to its last response."""
        self._session: APIClient | None = None

    def preload_client_library(self) -> None:
        """Import podman-py in advance, which saves the first request 0.1 s."""
        if self._session is None:
            client_class = podman_library.import_client_class()
            self._session = client_class(base_url=self.url, version=API_VERSION)

    def send_request(self, request: PodmanRequest, *, missing_is_fine: bool = False) -> PodmanReply:
        """Send one request and return the response.

        Raises `Unreachable` if Podman does not respond, and `RuntimeFailure` for an
        error status. A 404 is an error unless ``missing_is_fine``.
        """
        if self._guard:
            self._guard.check(lambda: PodmanApi(self.url).get("/info"))
        response = self._exchange(request)
        is_missing = response.status == HTTP_NOT_FOUND and missing_is_fine
        if response.status >= HTTP_BAD_REQUEST and not is_missing:
            operation = f"{request.method} {request.path}"
            raise RuntimeFailure(f"cannot {operation}: {error_message(response)}")
        return response

    def get(self, path: str, **query: str) -> Any:  # noqa: ANN401 - the JSON boundary
        """Return the decoded response to a GET request."""
        return self.send_request(PodmanRequest("GET", path, query)).json()

    def exists(self, path: str) -> bool:
        """Return whether the container, image or network at ``path`` exists."""
        reply = self.send_request(PodmanRequest("GET", f"{path}/exists"), missing_is_fine=True)
        return reply.status != HTTP_NOT_FOUND

    def delete(self, path: str, **query: str) -> bool:
        """Delete the object at ``path``; return whether it existed."""
        reply = self.send_request(PodmanRequest("DELETE", path, query), missing_is_fine=True)
        return reply.status != HTTP_NOT_FOUND

    def inspect(self, container: str) -> dict[str, Any]:
        """Return a container's inspect output, which is empty if it is gone."""
        reply = self.read_container(container, "json")
        return dict(reply.json()) if reply else {}

    def read_container(self, container: str, part: str, **query: str) -> PodmanReply | None:
        """Return a container's ``json`` or ``logs``, or None if the container is gone.

        Podman responds with 500, not 404, if the container is removed during the request.
        """
        request = PodmanRequest("GET", f"/containers/{container}/{part}", query)
        try:
            reply = self.send_request(request, missing_is_fine=True)
        except RuntimeFailure:
            if self.exists(f"/containers/{container}"):
                raise
            return None
        return None if reply.status == HTTP_NOT_FOUND else reply

    def _exchange(self, request: PodmanRequest) -> PodmanReply:
        try:
            return self._send(request)
        except OSError as error:
            cause = _root_cause(error)
            if isinstance(cause, FileNotFoundError | ConnectionRefusedError):
                raise self._unreachable(cause) from error
            if isinstance(cause, TimeoutError):
                problem = f"cannot get Podman's {request.path}: timed out after "
                raise Unreachable(f"{problem}{request.within:g} s") from error
            if not request.is_idempotent:
                raise ConnectionLost(f"Podman's service exited during {request}") from error
        # Podman closed the connection while exiting; its socket starts it again.
        try:
            return self._send(request)
        except OSError as error:
            raise self._unreachable(_root_cause(error)) from error

    def _send(self, request: PodmanRequest) -> PodmanReply:
        """Send a request and read the response; transport errors raise `OSError`."""
        self.preload_client_library()
        assert self._session is not None  # noqa: S101 - load() made it
        body = request.body
        kind = "application/json"
        if isinstance(body, bytes) or callable(body):
            body = body() if callable(body) else body
            kind = "application/x-tar"
        elif body is not None:
            body = msgspec.json.encode(body)
        send = getattr(self._session, request.method.lower())
        more = {"data": body} if body is not None else {}
        debug("podman", "%s", request)
        reply = send(
            request.path,
            params=dict(request.query),
            headers={"Connection": "close", "Content-Type": kind},
            timeout=(CONNECT_TIMEOUT, request.within),
            stream=True,
            compatible=request.is_docker,
            **more,
        )
        debug("podman", "%s: %s", request, reply.status_code)
        self.version = reply.headers.get("Libpod-API-Version", self.version)
        try:
            if request.discards_output and reply.status_code < HTTP_BAD_REQUEST:
                deque(reply.iter_content(CHUNK_BYTES), maxlen=0)
                return PodmanReply(reply.status_code, b"")
            if request.output and reply.status_code < HTTP_BAD_REQUEST:
                request.output.seek(0)  # this may be the second attempt
                request.output.writelines(reply.iter_content(CHUNK_BYTES))
                return PodmanReply(reply.status_code, b"")
            path_stat = reply.headers.get("X-Docker-Container-Path-Stat", "")
            return PodmanReply(reply.status_code, _read(reply), path_stat)
        finally:
            reply.close()

    def _unreachable(self, cause: BaseException) -> Unreachable:
        advice = "is podman.socket enabled and started?"
        if shutil.which("podman") is None:
            advice = "Podman is not installed: install the package podman"
        return Unreachable(f"cannot reach Podman at {self.url}: {cause}; {advice}")


def error_message(response: PodmanReply) -> str:
    """Return Podman's error message as one line."""
    try:
        text = str(msgspec.json.decode(response.body)["message"])
    except (KeyError, TypeError, *decoding.DECODE_ERRORS):
        text = response.body.decode("utf-8", "replace") or f"status {response.status}"
    if missing := MISSING_PATH_PATTERN.search(text):
        text = f"{missing[1]} does not exist on this device: create it, or use a volume"
    elif len(text) > MAX_ERROR_LENGTH and DISK_FULL in text:  # the cause comes last
        text = DISK_FULL
    elif "copier.request{" in text:  # a dump of Podman's request precedes the cause
        text = text.rpartition("}: ")[2]
    return " ".join(text.split())[:MAX_ERROR_LENGTH]


def _read(reply: APIResponse) -> bytes:
    parts = []
    size = 0
    for chunk in reply.iter_content(CHUNK_BYTES):
        size += len(chunk)
        if size > MAX_RESPONSE_BYTES:
            raise RuntimeFailure(f"cannot read Podman's answer: over {MAX_RESPONSE_BYTES} bytes")
        parts.append(chunk)
    return b"".join(parts)


def _root_cause(error: BaseException) -> BaseException:
    """Return the innermost exception in a chain of wrapped exceptions."""
    cause: BaseException | None = error
    while cause is not None:
        error = cause
        cause = cause.__cause__ or cause.__context__
    return error


async def run_in_thread[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a blocking function in a new daemon thread and await its result.

    Cancelling stops the wait, but the function runs to completion.
    """
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def deliver(setter: Callable[..., None], outcome: object) -> None:
        if not future.done():
            setter(outcome)

    def post(setter: Callable[..., None], outcome: object) -> None:
        with suppress(RuntimeError):  # the event loop is closed
            loop.call_soon_threadsafe(deliver, setter, outcome)

    def work() -> None:
        try:
            post(future.set_result, function(*args, **kwargs))
        except Exception as error:  # noqa: BLE001 - re-raised in the awaiting task
            post(future.set_exception, error)

    Thread(target=work, name=function.__name__, daemon=True).start()
    return await future
