"""Volume replication and planned moves of data between the devices of a site.

A *unit* is a group of replicas whose volumes are copied and moved together. Its *primary* is the
device with the *original* data, and each *standby* has a *copy*, which a *sync* updates. Each
device stores its role for a unit in a *record*, and gossips that role in a *notice*. An *order* is
a piece of work on a unit's data, such as a sync or a promotion.

`machine` decides, `coordinator` connects the decisions to the failover loop, and `engine` is the
separate process that reads and writes volumes. The daemon loads this package only when needed.
"""
