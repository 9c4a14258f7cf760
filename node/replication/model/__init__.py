"""The types that replication stores, sends and passes around, and their pure functions.

* `models`: a unit, its volumes, and the snapshot that a copy contains.
* `lineage`: the history of the data, which decides whether one version contains another.
* `records`: the role that a device stores. `notices`: the role that it gossips.
* `inputs`: the input and the output of one decision about a unit.
* `orders`: the work that a decision starts, and its results. `problem_codes`: why it failed.
* `restore_points`: a restore point, when one is due, and which ones are kept.
"""
