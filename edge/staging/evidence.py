"""The former import path of `edge.trust.evidence`."""

from edge.trust.evidence import BAD_MAX, PROOFS_MAX, Seen, is_enough, needed, pick, seen

__all__ = ["BAD_MAX", "PROOFS_MAX", "Seen", "is_enough", "needed", "pick", "seen"]
