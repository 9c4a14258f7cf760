"""A client of the socket through which Tutti assigns this replica's role."""

import json
import os
import socket
import threading
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any

Answer = dict[str, Any]
HEARTBEAT_INTERVAL = 1.0
TIMEOUT = 5.0


class RoleSocket:
    """Sends `report`. A thread repeats it while the program is busy, as during a clone."""

    def __init__(self, copy_id: str) -> None:
        self.report: dict[str, object] = {"copy": copy_id, "ready": False}
        self._version = 0
        self._sent_at = 0.0
        self._lock = threading.Lock()  # an older report must not overtake a newer one
        threading.Thread(target=self._send_heartbeats, daemon=True).start()

    def exchange(self, wait: float = 0.0) -> Answer:
        """Send the report, and return the answer once it changes or after ``wait`` seconds.

        Raises `OSError` while the daemon restarts.
        """
        answer = self._post(wait=wait, seen=self._version)
        self._version = answer["version"]
        return answer

    def _post(self, **options: float) -> Answer:
        with self._lock, closing(HTTPConnection("tutti")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT)
            connection.sock.connect(os.environ["EDGE_LEADER_SOCKET"])
            try:
                connection.request("POST", "/role", json.dumps(self.report | options).encode())
                response = connection.getresponse()
                body = response.read()
            except HTTPException as error:
                raise ConnectionError(f"cannot read Tutti's answer: {error!r}") from error
            self._sent_at = time.monotonic()
        if response.status != HTTPStatus.OK:
            raise ConnectionError(f"Tutti refused the report: {body.decode()}")
        answer: Answer = json.loads(body)
        return answer

    def _send_heartbeats(self) -> None:
        while True:
            time.sleep(HEARTBEAT_INTERVAL)
            if time.monotonic() - self._sent_at > HEARTBEAT_INTERVAL:
                with suppress(OSError):
                    self._post()
