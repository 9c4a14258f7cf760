"""Entry point of the `edge-node` command."""

from edge.install import extras


def main() -> None:
    """Run `edge-node`, or explain how to install its missing dependencies."""
    with extras.MissingPipExtraHandler("edge-node", "node"):
        from node import cli  # noqa: PLC0415 - this import is what may fail

        cli.main()
