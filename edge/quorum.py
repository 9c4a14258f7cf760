"""The size of a site's quorum, as `edgectl`, the health checks and the dashboard show it."""


def quorum_size(count: int) -> int:
    """Return how many of ``count`` quorum members must agree to grant a lease."""
    return count // 2 + 1
