"""The files of a Mosquitto that needs TLS and a password, made as its manual describes."""

import subprocess
from pathlib import Path

USER, PASSWORD = "printer", "correct-horse"
NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"


def write_credentials(folder: Path, seen_as: str) -> str:
    """Create a CA, a certificate for the host "broker" and a user; return the config lines.

    ``seen_as`` is the path at which the broker finds ``folder``.
    """
    issued = "-addext subjectAltName=DNS:broker -CA ca.pem -CAkey ca.key"
    for command in (
        f"openssl req -x509 {NEW_KEY} -subj /CN=ca -keyout ca.key -out ca.pem",
        f"openssl req -x509 {NEW_KEY} -subj /CN=broker {issued} -keyout broker.key -out broker.pem",
        f"mosquitto_passwd -c -b passwords {USER} {PASSWORD}",
        "chmod a+r broker.key passwords",
    ):
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    files = {"certfile": "broker.pem", "keyfile": "broker.key", "password_file": "passwords"}
    return "".join(f"{key} {seen_as}/{name}\n" for key, name in files.items())
