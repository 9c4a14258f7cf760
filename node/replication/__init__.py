"""Volume replication and planned moves of data between the devices of a site.

`machine` decides, `coordinator` connects the decisions to the failover loop, and `engine` is the
separate process that reads and writes volumes. The daemon loads this package only when needed.
"""
