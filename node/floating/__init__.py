"""The floating address of a site.

* `election` decides whether this device holds it, and `claims` ranks the candidates.
* `service` carries out the decisions, through `lan` and `arp`.
"""
