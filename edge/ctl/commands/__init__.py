"""The commands of edgectl, each imported by name from `edge.ctl.main`."""
