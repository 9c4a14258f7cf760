"""The stack's application. It answers with the database's rows, after connecting to the broker."""

import os
import signal
import socket
from contextlib import closing
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import psycopg2

MQTT_CONNECT = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00"  # anonymous, clean session
MQTT_ACCEPTED = b"\x20\x02\x00\x00"


def read_sensors():
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db.cursor() as cursor:
        cursor.execute("SELECT name, unit FROM sensors ORDER BY name")
        return ", ".join(f"{name} in {unit}" for name, unit in cursor)


def check_broker():
    with socket.create_connection((os.environ["MQTT_HOST"], 1883), timeout=5) as broker:
        broker.sendall(MQTT_CONNECT)
        if broker.recv(4) != MQTT_ACCEPTED:
            raise ConnectionError("the broker refused the client")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            check_broker()
            status, text = 200, read_sensors()
        except (OSError, psycopg2.Error) as error:
            status, text = 503, str(error)
        self.wfile.write(f"HTTP/1.0 {status} -\r\n\r\n{text}".encode())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    ThreadingTCPServer(("", 8000), Handler).serve_forever(poll_interval=60)
