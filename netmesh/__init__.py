"""The site mesh: membership, failure detection, gossip and mDNS discovery.

* `mesh` is the thread with the UDP socket. It feeds `membership`, which is pure.
* `failure_detector` decides when a silent device is dead.
* `gossip` spreads the values that devices announce.
"""
