"""Placement rules that apply only after a layout edit (`edge.placement.layout_edits`)."""
