"""Checks whether the API of the hub on this machine answers."""

import http.client
import ssl
from contextlib import closing, suppress

import msgspec

from edge.util import decoding
from hub.keys.identity import CA_CERT_FILE
from hub.settings import Settings

TIMEOUT = 10.0  # seconds


class ApiStatus(msgspec.Struct, frozen=True):
    """The part of ``GET /v1/hub`` that health checks use."""

    lacks_broker: bool = False


def fetch_status(config: Settings) -> ApiStatus | None:
    """Query the local hub's status; None if it does not answer or another program has its port."""
    api = config.api_address
    with suppress(OSError, http.client.HTTPException, *decoding.DECODE_ERRORS):
        context = ssl.create_default_context(cafile=config.state / CA_CERT_FILE)
        context.check_hostname = False
        connection = http.client.HTTPSConnection(
            api.local_host, api.port, timeout=TIMEOUT, context=context
        )
        with closing(connection):
            connection.request("GET", "/v1/hub")
            response = connection.getresponse()
            if response.status == http.client.OK:
                return msgspec.json.decode(response.read(), type=ApiStatus)
    return None
