"""Step 4 of a deploy: predict what the revision changes, and warn of risks."""
