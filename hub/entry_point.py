"""Entry point of the `edge-hub` command."""

from edge.install import extras


def main() -> None:
    """Run `edge-hub`, or explain how to install its missing dependencies."""
    with extras.MissingPipExtraHandler("edge-hub", "hub"):
        from hub import cli  # noqa: PLC0415 - this import is what may fail

        cli.main()
