"""The soak test's UDP echo service."""

import socket

with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind(("", 8125))
    while True:
        server.sendto(*server.recvfrom(100))
