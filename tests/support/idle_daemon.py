"""A program that prints the modules which an idle device's daemon imports."""

IMPORT_DAEMON = """
import sys
from contextlib import suppress
from node import entry_point
sys.argv = ["edge-node", "--version"]
with suppress(SystemExit):
    entry_point.main()
import node.daemon
from node.containers.podman_api import PodmanApi
PodmanApi("unix:///nonexistent").preload_client_library()
print(*sys.modules)
"""
