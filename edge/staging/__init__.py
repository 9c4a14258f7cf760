"""Backward-compatible import paths for the rollout code.

The code is in `edge.rollout` and `edge.trust.evidence`. This package only re-exports it
for programs that were written for that release.
"""

from edge.staging.shapes import Limit, Rollout, Wave, Window

__all__ = ["Limit", "Rollout", "Wave", "Window"]
