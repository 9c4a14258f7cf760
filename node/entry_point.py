"""Entry point of the `edge-node` command."""

import gc
import sys

from edge.install import extras, launcher, release_paths
lazy from node import cli

STARTUP_GC_THRESHOLD = 200_000
"""New objects until a garbage collection. Imports leave little garbage; the daemon lowers it."""
RARELY_USED_MODULES = ("msgspec.inspect", "textwrap", "tokenize")
"""Libraries import these, but a daemon needs them only for a traceback or a newer report."""


def main() -> None:
    """Run `edge-node`, or explain how to install its missing dependencies."""
    if sys.argv[1:2] not in (["install"], ["uninstall"]):  # these manage what apt or pip installed
        launcher.exec_active_release("edge-node", release_paths.ACTIVE_NODE_LINKS)
    gc.set_threshold(STARTUP_GC_THRESHOLD)
    with extras.MissingPipExtraHandler("edge-node", "node"):
        extras.import_with_stubs("node.cli", extras.lazy_stubs(*RARELY_USED_MODULES))
        cli.main()
