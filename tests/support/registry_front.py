"""A fault-injecting proxy for a real registry; runs as a program in a namespace.

The first component of the repository selects the fault: ``breaks/web`` disconnects after 64 KiB of
each blob, ``drips/web`` sends 100 kB/s, ``busy/web`` returns 429, ``private/web`` requires a login,
and ``plain/web`` has no fault. Each request is logged with its method, path and bytes sent.

Arguments: the log file, the address of both the registry and this proxy, and optionally a file with
a key and certificate, which enables TLS on the next port.
"""

import base64
import http.client
import ssl
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PORT, BEHIND = 5001, 5000
BREAK = 64 * 1024
SLOW = 100_000  # bytes a second
STEP = 4096
LOGIN = "Basic " + base64.b64encode(b"shop:till").decode()


class Front(BaseHTTPRequestHandler):
    """Forwards a request and injects its fault."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        _, _, fault, rest = f"{self.path}///".split("/", 3)
        if fault == "busy":
            said = b'{"errors":[{"message":"You have reached your pull rate limit"}]}'
            return self.answer(429, said, {"Retry-After": "21600"})
        if fault == "private" and self.headers.get("Authorization") != LOGIN:
            return self.answer(401, b"{}", {"WWW-Authenticate": 'Basic realm="shop"'})
        behind = http.client.HTTPConnection(sys.argv[2], BEHIND)
        passed = {k: v for k, v in self.headers.items() if k in {"Accept", "Range"}}
        behind.request(self.command, f"/v2/{rest.rstrip('/')}", headers=passed)
        answer = behind.getresponse()
        body = answer.read()
        kept = {"Content-Type", "Content-Range", "Docker-Content-Digest"}
        headers = {k: v for k, v in answer.getheaders() if k in kept}
        return self.answer(answer.status, body, headers, fault if "blobs" in rest else "")

    do_HEAD = do_GET  # noqa: N815 - the library's name

    def answer(self, status, body, headers, fault=""):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        sent = len(body) if self.command == "GET" else 0
        if fault == "breaks":
            sent = min(sent, BREAK)
            self.close_connection = True
        with Path(sys.argv[1]).open("a") as log:
            log.write(f"{self.command} {self.path} {sent}\n")
        with suppress(OSError):  # the client may disconnect early
            for at in range(0, sent, STEP):
                self.wfile.write(body[at : min(sent, at + STEP)])
                if fault == "drips":
                    time.sleep(STEP / SLOW)

    def log_message(self, *_):
        """Disable logging."""


if __name__ == "__main__":
    server = ThreadingHTTPServer((sys.argv[2], PORT + len(sys.argv[3:])), Front)
    if sys.argv[3:]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(sys.argv[3])
        server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()
