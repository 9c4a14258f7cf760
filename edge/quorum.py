"""The size of a site's quorum, for the lease protocol and for `edgectl`."""


def quorum_size(count: int) -> int:
    """Return how many of ``count`` quorum members must agree to grant a lease."""
    return count // 2 + 1
