"""Sizes the fuzzing runs.

``TUTTI_MUTATIONS`` is the total number of documents (100,000 for `./dev adversary`). ``TUTTI_SEED``
selects the documents; see `tests.support.seeds`.
"""

import os
from collections.abc import Iterator
from random import Random

DEFAULT_MUTATIONS = 6_000
"""Documents in an ordinary unit test run: about 15 s on one slow core."""
EPISODE = 400
"""Number of documents after which the target is reset."""
MUTATIONS = int(os.environ.get("TUTTI_MUTATIONS", DEFAULT_MUTATIONS))
WITHIN = 600.0 + 0.06 * MUTATIONS
"""Timeout per target in seconds; a slow disk takes 20 ms per stored document."""


def episodes(first: int, name: str, part: float) -> Iterator[tuple[Random, int]]:
    """Yield (random generator, document count) until the target has had its share."""
    left = round(MUTATIONS * part)
    number = 0
    while left > 0:
        yield Random(f"{first} {name} {number}"), min(EPISODE, left)
        left -= EPISODE
        number += 1
