"""Build the Debian packages of hub, node and edgectl (`./dev package`).

Each package has its own Python environment below /usr/lib, with locked wheels for the
Python version of every supported Debian release. It depends only on Debian's own
packages.
"""
