"""Inspects the parts on a line with the model in /model, and publishes the reject rate.

The camera is simulated. So is the line's controller: POST /start and POST /stop.
"""

import json
import random
import signal
import socket
import sys
import threading
import time
from collections import deque
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MODEL = json.loads(Path("/model/model.json").read_text())
LINE_RUNS = Path("/line/runs")  # a real line also keeps running while this program restarts
STARTED_AT = time.time()
GOOD_PART = (0.1, 0.4, 0.8, 0.9, 0.9, 0.8, 0.4, 0.1)
PARTS_PER_SECOND = 20
rejects = deque(maxlen=100)


def photograph():
    """Return the brightness across a part. One part in twenty has a scratch."""
    pixels = [random.gauss(each, 0.02) for each in GOOD_PART]
    if random.randrange(20) == 0:
        pixels[random.randrange(len(pixels))] += 0.5
    return pixels


def is_reject(pixels):
    pairs = zip(pixels, MODEL["profile"], strict=True)
    return any(abs(seen - expected) > MODEL["tolerance"] for seen, expected in pairs)


def reject_percent():
    return 100 * sum(rejects) / len(rejects) if rejects else None


def publish(values):
    """Post a reading to the device, which records it and applies the alert rule."""
    connection = HTTPConnection("tutti")
    connection.sock = socket.socket(socket.AF_UNIX)
    connection.sock.settimeout(2)
    try:
        connection.sock.connect("/run/tutti/telemetry.sock")
        connection.request("POST", "/", json.dumps([{"sensor": "camera", "values": values}]))
        connection.getresponse().read()
    except (OSError, HTTPException) as error:  # the line must not stop for a lost reading
        print(f"cannot publish a reading: {error}")
    finally:
        connection.close()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.partition("?")[0]
        status = {
            "model": MODEL["name"],
            "line_runs": LINE_RUNS.exists(),
            "reject_percent": reject_percent(),
            "started_at": STARTED_AT,
        }
        # The busy probe passes while the line runs.
        is_found = path == "/status" or (path == "/busy" and status["line_runs"])
        self.answer(200 if is_found else 404, status)

    def do_POST(self):
        if self.path == "/start":
            LINE_RUNS.touch()
        elif self.path == "/stop":
            LINE_RUNS.unlink(missing_ok=True)
        self.answer(200 if self.path in {"/start", "/stop"} else 404, {})

    def answer(self, code, content):
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(content).encode())

    def log_message(self, *_):
        pass


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
threading.Thread(target=ThreadingHTTPServer(("", 8000), Handler).serve_forever, daemon=True).start()
print(f"loaded model {MODEL['name']}")
while True:
    if LINE_RUNS.exists():  # an idle line has no reject rate
        rejects.extend([is_reject(photograph()) for _ in range(PARTS_PER_SECOND)])
        publish({"reject_percent": reject_percent()})
    time.sleep(1)
