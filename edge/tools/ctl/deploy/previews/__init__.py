"""Step 4 of a deploy: predict what the revision changes, and warn of risks.

* `by_site` summarises the preview for many sites.
* `separations` refuses to take a replica from its data, and `data_warnings` has the other risks.
"""
