"""Entry point of the `edgectl` command."""

import sys

from edge.ctl.command_server import client


def main() -> None:
    """Run the command in the command server if there is one, else in this process."""
    client.run(sys.argv[1:])
    # Imported late: a command that the server runs needs none of this.
    from edge.ctl import startup

    startup.run_command()
