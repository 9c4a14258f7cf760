"""Pure rules about revisions, which the steps of a deploy share with other commands.

* `overrides`: the replica counts of `edgectl scale`, `stop` and `start`.
* `stopped_sites` and `stored_holds`: the exceptions for single sites.
* `site_waves`: waves that consist of whole sites. `site_checks`: unknown site names.
* `unverified`: replacing a revision whose signing key is removed or has expired.
* `outdated_sites`: the revisions that a deploy refuses.
"""
