"""Code shared by all Tutti programs: documents, trust, topics and placement.

Nothing here imports ``netmesh``, ``node`` or ``hub``, except the operator's tools
(``edge.ctl``, ``edge.lab``), which are layered above them.
"""

__version__ = "0.6.0.dev0"
