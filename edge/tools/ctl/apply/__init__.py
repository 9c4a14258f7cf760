"""`edgectl apply`: reads a folder of manifests and applies it to the fleet (GitOps).

* `folder` reads the manifests, and `changeset` compares them with the fleet and submits them.
* `site_changes` changes sites for every command, by the pure `site_keys` and `site_plan`.
* `address_changes` waits for changed floating addresses.
"""
