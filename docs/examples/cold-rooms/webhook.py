"""Prints the notifications of a hub. Usage: webhook.py ADDRESS PORT."""

import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    """Receives one notification."""

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print(body["type"], body["data"]["text"], flush=True)
        self.send_response_only(204)
        self.end_headers()


HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
