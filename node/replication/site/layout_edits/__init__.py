"""The units of a site while an update renames, splits, joins or removes them.

* `regrouping`: which history belongs to which volumes, and the next change of the records.
* `removals`: the units and replicas that run on until a rollout has removed them.
"""
