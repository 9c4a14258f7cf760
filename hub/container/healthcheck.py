"""The image's health check: exits with 1 unless the API answers and the hub has its broker."""

import os
import sys

from edge.errors import EdgeError
from hub import api_probe, settings


def main() -> None:
    try:
        status = api_probe.fetch_status(settings.load(os.environ, {}))
    except EdgeError as error:
        sys.exit(str(error))
    if status is None:
        sys.exit("the hub's API does not answer")
    if status.lacks_broker:
        sys.exit("the hub cannot reach the MQTT broker")


if __name__ == "__main__":
    main()
