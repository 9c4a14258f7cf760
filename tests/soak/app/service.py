"""The Python service of the soak test. It runs in a container, on Debian's Python.

``service.py api`` stores rows in PostgreSQL, and ``service.py echo`` answers UDP datagrams.
"""

import os
import select
import signal
import socket
import sys
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

API_PORT, ECHO_PORT = 8000, 8125
database_lock = threading.Lock()
open_connections = []


def connect(**options):
    """Connect without TCP keepalive, so that only a reset ends an idle connection."""
    connection = psycopg2.connect(
        host="postgres",
        user="postgres",
        password=os.environ["PASSWORD"],
        connect_timeout=10,
        sslmode="disable",
        gssencmode="disable",
        **{"keepalives": 0, **options},
    )
    connection.autocommit = True
    return connection


def query(statement, *parameters):
    """Run a statement on the shared connection, which is replaced after an error."""
    with database_lock:
        if not open_connections:
            open_connections.append(connect(keepalives=1, tcp_user_timeout=10_000))
        try:
            with open_connections[0].cursor() as cursor:
                cursor.execute(statement, parameters)
                return cursor.fetchall()
        except psycopg2.Error:
            open_connections.pop().close()
            raise


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        """Store the row ``/rows/ID``, notify the streams, and return this image's version."""
        row = self.path.rpartition("/")[2]
        insert = "INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING"
        try:
            query(f"{insert}; SELECT pg_notify('orders', %s)", row, row)
        except psycopg2.Error as error:
            self.reply(503, str(error))
        else:
            self.reply(200, Path("/version").read_text())

    def do_GET(self):
        try:
            if self.path == "/stream":
                self.stream()
            elif self.path == "/rows":
                self.reply(200, " ".join(row for (row,) in query("SELECT id FROM orders")))
            else:
                self.reply(200, "ok")
        except psycopg2.Error as error:
            self.reply(503, str(error))

    def stream(self):
        """Send a line for each new row, until the database or the client disconnects."""
        with closing(connect()) as connection:
            connection.cursor().execute("LISTEN orders")
            self.reply(200, "listening\n")
            while self.connection not in select.select([connection, self.connection], [], [])[0]:
                connection.poll()
                while connection.notifies:
                    self.wfile.write(f"{connection.notifies.pop(0).payload}\n".encode())

    def reply(self, status, text):
        self.wfile.write(f"HTTP/1.0 {status} -\r\n\r\n{text}".encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def server_bind(self):
        """Skip the reverse DNS lookup of `HTTPServer`."""
        self.socket.bind(self.server_address)


def serve_api():
    if Path("/version").read_text() == "bad":
        sys.exit("cannot start: this version is broken")
    Server(("", API_PORT), Handler).serve_forever(poll_interval=60)


def serve_echo():
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("", ECHO_PORT))
        while True:
            server.sendto(*server.recvfrom(100))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    {"api": serve_api, "echo": serve_echo}[sys.argv[1]]()
