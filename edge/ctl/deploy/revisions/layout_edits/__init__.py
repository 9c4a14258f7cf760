"""Rules that refuse an unsafe layout edit (`edge.placement.layout_edits` defines the term)."""
