"""Pure rules about revisions, which the steps of a deploy share with other commands."""
