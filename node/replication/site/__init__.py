"""Turns the signed documents, the gossip and the containers into the input of the rules.

These modules may read the agent, but they write nothing.

* `units`: which replicas form a unit, and which moves are requested.
* `revisions_in_use`: which revision of each workload the units are formed from.
* `site_units`: which units this device decides about.
* `regrouping`, `removals`: the units while an update renames, splits, joins or removes them.
* `observation`: the input for one unit's decision.
* `admission`: which neighbours may get a unit's data, and whether this device has room for it.
* `offers`: whether this device accepts a neighbour's offer of a sync.
"""
