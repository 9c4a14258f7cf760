"""Log in to a hub's HTTP API, and list the fleet's devices. Needs PyNaCl, but not Tutti.

python3 list_devices.py keygen KEY_FILE
python3 list_devices.py list KEY_FILE HUB_URL CA_FILE
"""

import base64
import json
import os
import ssl
import sys
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

from nacl.signing import SigningKey

SESSION_TYPE = "application/vnd.tutti.session.v1+json"


def base64url(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def compact_json(value):
    """The hub accepts only one encoding: no spaces, and the keys in the order used below."""
    return json.dumps(value, separators=(",", ":")).encode()


def sign_session(session, key):
    """Return a session document in a signed DSSE envelope."""
    payload = compact_json(session)
    message = f"DSSEv1 {len(SESSION_TYPE)} {SESSION_TYPE} {len(payload)} ".encode() + payload
    signature = {
        "keyid": base64url(bytes(key.verify_key)),
        "sig": base64url(key.sign(message).signature),
    }
    return compact_json(
        {"payloadType": SESSION_TYPE, "payload": base64url(payload), "signatures": [signature]}
    )


class HubClient:
    def __init__(self, url, ca_file):
        self.url = url.rstrip("/")
        self.tls = ssl.create_default_context(cadata=Path(ca_file).read_text())
        self.headers = {"Content-Type": "application/json"}

    def request(self, path, body=None):
        """Send a GET request, or a POST request if there is a body."""
        request = Request(self.url + path, body, self.headers)
        with urlopen(request, context=self.tls, timeout=30) as response:
            return json.load(response)

    def log_in(self, key):
        fleet = self.request("/v1/hub")["fleet"]
        challenge = self.request("/v1/challenge")
        session = {
            "type": "session",
            "fleet": fleet,
            "nonce": challenge["nonce"],
            "hub": challenge["hub"],
        }
        token = self.request("/v1/sessions", sign_session(session, key))["token"]
        self.headers["Authorization"] = f"Bearer {token}"

    def devices(self):
        page = self.request("/v1/nodes")
        yield from page["nodes"]
        while page["next"]:
            page = self.request("/v1/nodes?" + urlencode({"after": page["next"]}))
            yield from page["nodes"]


def main():
    match sys.argv[1:]:
        case ["keygen", key_file]:
            key = SigningKey.generate()
            os.umask(0o077)
            with Path(key_file).open("xb") as file:
                file.write(bytes(key))
            print(base64url(bytes(key.verify_key)))
        case ["list", key_file, url, ca_file]:
            hub = HubClient(url, ca_file)
            hub.log_in(SigningKey(Path(key_file).read_bytes()))
            for device in hub.devices():
                print(device["name"], device["site"], device["state"])
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main()
    except HTTPError as error:
        sys.exit(f"{error.url}: {error.code} {error.read().decode()}")
    except (OSError, ValueError) as error:
        sys.exit(str(error))
