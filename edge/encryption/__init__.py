"""The rules for unlocking an encrypted device, which devices, the hub and `edgectl` share.

docs/internals/unlocking.md describes the protocol. Read the modules in this order:

* `labels`: the choices of a join token.
* `slots`: the disk key, wrapped once for each unlocker.
* `unlockers`: who gets a slot.
* `protocol`: the request and its reply, and when an unlocker answers.
* `reasons`: the codes and texts that explain a refusal or a missing slot.
"""
