"""edgectl, the operator's command line tool and the only holder of operator keys.

Invariants:
* Messages for people go to stderr, and data for programs to stdout.
* Nothing from the hub is trusted without a signature, unless it is only displayed.
* A document's version number is saved on this machine before the document is sent.
* A command that exits early reports what continues without it.
"""
