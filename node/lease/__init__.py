"""Quorum leases and fencing, so that an at-most-once (`strict`) replica never runs twice.

* `protocol` has the messages and a voter's rules, and `holder` a holder's. `manager` runs both.
* `guard` connects to the watchdog that kills a container whose lease has expired.
* `groups`: the leases of a ``together`` group. `extension`: leases during a daemon restart.
* `survey` finds out whether a lease that a voter does not know of can still be in force.
* `limit` shortens the extensions, and so that survey, at a site whose daemons start quickly.
* `copy_notes` records which copies of the data are current, for use after a power cut.
"""
