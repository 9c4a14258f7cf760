"""The former import path of `edge.rollout.waves`."""

from edge.rollout.waves import allowed, finder, lot, problem, wave_of

__all__ = ["allowed", "finder", "lot", "problem", "wave_of"]
