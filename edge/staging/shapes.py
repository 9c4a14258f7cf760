"""The former import path of `edge.rollout.shapes`."""

from edge.rollout.shapes import WHOLE, Limit, OnFailure, Order, Rollout, Share, Wave, Window
from edge.rollout.strategies import StrategyName as Strategy

__all__ = ["WHOLE", "Limit", "OnFailure", "Order", "Rollout", "Share", "Strategy", "Wave", "Window"]
