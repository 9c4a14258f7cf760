"""Step 4 of a deploy: predict what the revision changes, and warn of risks.

* `by_site` summarises the preview for many sites.
* `data_warnings` warns of data that could be lost or exposed.
* `layout_edits` has the warnings about renames and about changes of volumes or failover modes.
"""
