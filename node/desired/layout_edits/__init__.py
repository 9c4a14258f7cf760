"""Desired-state rules for layout edits: updates that rename or regroup replicas, or move volumes.

* `joining_members` keeps a replica out of its new group while it may still run elsewhere.
* `former_members` keeps a takeover from bringing back a replica that has left its group.

`SiteConfig.planned_owners` also has a rule for a replica that becomes ``strict``.
"""
