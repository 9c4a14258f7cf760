"""The display at the line, which shows the model and its reject rate."""

import html
import json
import signal
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

TITLE = "Inspection"
STARTED_AT = time.time()


def describe_line():
    try:
        with urlopen("http://infer:8000/status", timeout=2) as response:
            status = json.load(response)
    except OSError:
        return "The camera does not answer."
    if not status["line_runs"] or status["reject_percent"] is None:
        return f"The line is idle. Model {status['model']} is loaded."
    return f"Model {status['model']} rejects {status['reject_percent']:.0f} % of the parts."


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/status":
            self.answer("application/json", json.dumps({"title": TITLE, "started_at": STARTED_AT}))
        else:
            head = f'<meta http-equiv="refresh" content="2"><title>{TITLE}</title>'
            body = f"<h1>{html.escape(describe_line())}</h1>"
            self.answer("text/html", f"<!doctype html>{head}{body}")

    def answer(self, content_type, text):
        self.send_response(200)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
ThreadingHTTPServer(("", 8080), Handler).serve_forever()
