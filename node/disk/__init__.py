"""Watches the disks: a probe for faults, and for a full disk a reserve and eviction of writers.

* `probe` notices a disk that hangs or has become read-only.
* `module_copies` keeps the code of remote calls and reboots in memory. List each new import of that
  code there.
"""
