"""Terminal output of edgectl: tables, progress, units and exit codes."""
