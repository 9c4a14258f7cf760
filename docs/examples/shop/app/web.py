"""The shop's web service.

PUT /sales/ID?cents=250   records a sale; repeating the request records nothing more
GET /sales                lists the sales
GET /live                 streams the ID of each sale, for a display
"""

import json
import os
import re
import select
import signal
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import database
import psycopg2

VERSION = "1"
SALE_PATH = re.compile(r"/sales/([\w-]{1,100})\?cents=(\d{1,9})")
RECORD_SALE = """
INSERT INTO sales (id, cents) VALUES (%s, %s) ON CONFLICT DO NOTHING;
SELECT pg_notify('sales', %s)
"""
stopping = threading.Event()


class Handler(BaseHTTPRequestHandler):
    timeout = 5

    def handle(self):
        try:
            super().handle()
        except psycopg2.Error as error:
            self.reply(503, {"error": str(error)})

    def do_PUT(self):
        if match := SALE_PATH.fullmatch(self.path):
            sale, cents = match.groups()
            database.query(RECORD_SALE, sale, cents, sale)
            shop = {"site": os.environ["SITE"], "currency": os.environ["CURRENCY"]}
            self.reply(200, {**shop, "version": VERSION})
        else:
            self.reply(400, {"error": "use /sales/ID?cents=NUMBER"})

    def do_GET(self):
        if self.path == "/healthz":
            self.reply(200, "ok")  # restarting this service would not repair the database
        elif self.path == "/sales":
            self.reply(200, dict(database.query("SELECT id, cents FROM sales")))
        elif self.path == "/live":
            self.stream_sales()
        else:
            self.reply(404, {"error": "not found"})

    def stream_sales(self):
        with closing(database.connect()) as connection:
            connection.cursor().execute("LISTEN sales")
            self.reply(200, "listening")
            with suppress(psycopg2.Error, OSError):
                while not stopping.is_set():
                    readable, _, _ = select.select([connection, self.connection], [], [], 1)
                    if self.connection in readable:
                        return  # the client has disconnected
                    connection.poll()
                    while connection.notifies:
                        self.write_line(connection.notifies.pop(0).payload)

    def reply(self, status, body):
        self.send_response_only(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.write_line(body)

    def write_line(self, value):
        self.wfile.write(f"{json.dumps(value)}\n".encode())


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64
    timeout = 0.5


def main():
    """Serve until SIGTERM, then finish the open requests, so that an update fails none."""
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    with Server(("", 8080), Handler) as server:
        while not stopping.is_set() or select.select([server], [], [], 0)[0]:
            server.handle_request()


if __name__ == "__main__":
    main()
