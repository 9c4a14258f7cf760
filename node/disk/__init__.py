"""Watches the disks: probes for faults, and on a full disk uses a reserve and evicts writers.

* `probe` notices a disk that hangs or has become read-only.
* `module_copies` keeps the code of remote calls and reboots in memory. List each new import of that
  code there.
"""
