"""Step 3 of a deploy: build the next revision, with its waves and its rollback target."""
