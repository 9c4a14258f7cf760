"""How an encrypted device gets its key after a boot. The rules are in `edge.encryption`.

* `locked` asks the neighbours and the hub while the device is locked.
* `slot_keeper` keeps the key slots current while it is unlocked, and rehearses them.
* `lan` carries a request to a neighbour, and answers it there.
"""
