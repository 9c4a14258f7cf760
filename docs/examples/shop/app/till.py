"""A till. For each price in cents that a scanner sends to port 9100, it returns a receipt."""

import hmac
import json
import os
import secrets
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.request import Request, urlopen


def sell(cents):
    """Record a sale, and return its receipt, signed with this till's own key."""
    sale = f"{os.environ['EDGE_NODE']}-{secrets.token_hex(8)}"
    request = Request(f"http://web/sales/{sale}?cents={cents}", method="PUT")
    with urlopen(request, timeout=10) as response:
        receipt = f"{sale} {cents / 100:.2f} {json.load(response)['currency']}"
    key = Path("/run/secrets/receipt-key").read_bytes()
    signature = hmac.digest(key, receipt.encode(), "sha256").hex()[:16]
    return f"{receipt} {signature} {os.environ['FOOTER']}"


class Scanner(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            try:
                answer = sell(int(line))
            except (OSError, ValueError) as error:
                answer = f"not confirmed: {error}"
            self.wfile.write(f"{answer}\n".encode())


if __name__ == "__main__":
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("", 9100), Scanner).serve_forever()
