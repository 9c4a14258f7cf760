"""The encrypted folders of a device: Podman's store, and ``encrypted/`` in the state folder.

* `folders` tells whether a device is encrypted, and where its private files belong. It is the only
  module that a plain device imports.
* `disk_key` unlocks the folders, and destroys their key.
* `store_guard` keeps the daemon from using a store that is locked or plain.
* `fscrypt` has the kernel's calls.

`node.boot.prepare_disk` creates the key and the folders.
"""
