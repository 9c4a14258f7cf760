"""The former import path of `edge.rollout.order`."""

from edge.rollout.order import clash, never_beside, stops_first

__all__ = ["clash", "never_beside", "stops_first"]
