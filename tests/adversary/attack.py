"""The length of an attack.

``TUTTI_MUTATIONS`` is the number of documents in all (100,000 for `./dev adversary`).
``TUTTI_SEED`` selects the documents; see `tests.support.seeds`.
"""

import os
from collections.abc import Iterator
from random import Random

SHARE = 6_000
"""Documents in a run of all unit tests: a quarter of a minute on one slow core."""
EPISODE = 400
"""Documents until a target is put back to where it was."""
MUTATIONS = int(os.environ.get("TUTTI_MUTATIONS", SHARE))
WITHIN = 600.0 + 0.06 * MUTATIONS
"""Seconds for a target; a slow disk takes 20 ms for a document that is kept."""


def episodes(first: int, name: str, part: float) -> Iterator[tuple[Random, int]]:
    """Yield (generator, documents) until this target had its part of them all."""
    left = round(MUTATIONS * part)
    number = 0
    while left > 0:
        yield Random(f"{first} {name} {number}"), min(EPISODE, left)
        left -= EPISODE
        number += 1
