"""`edgectl apply`: reads a folder of manifests and applies it to the fleet (GitOps)."""
