"""A delta undoes any operations, also those that no honest sender would produce."""

import tempfile
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from node.replication.engine.copy_store import Growth
from node.replication.engine.operations import (
    Attributes,
    Delete,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)
from node.replication.engine.points import delta_file
from node.replication.engine.points.delta_file import Delta
from node.replication.engine.points.delta_index import DeltaIndex
from node.replication.engine.points.trees import TreeWriter
from tests.support import seeds
from tests.support.replication import tree

PATHS = (*[b"data/file"] * 4, b"data/a", b"data/a/a", b"data/a/b", b"data/a/a/a")
SIZES = (0, 1, 4095, 4096, 5000, 8192, 20_000)


def random_operations(rng: Random, base: Path) -> list[Operation]:
    owner = (base.stat().st_uid, base.stat().st_gid)
    shapes = (Shape("folder"), Shape("fifo"), Shape("link", target=rng.choice((b"a", b"b"))))
    operations = []
    for path in rng.choices(PATHS, k=rng.randrange(1, 8)):
        data = rng.choice((bytes, rng.randbytes, rng.randbytes))(rng.choice(SIZES))
        choices = (
            Write(path, rng.choice(SIZES), data),
            Put(path, Shape("file", rng.choice(SIZES))),
            Put(path, rng.choice(shapes)),
            SetAttributes(path, Attributes(*owner, 0o700 + rng.randrange(64), 1)),
            Delete(path),
        )
        operations += rng.choices(choices, (6, 3, 1, 1, 1))
    return operations


def change(rng: Random, base: Path, index: DeltaIndex, delta: Delta) -> Delta:
    """Save the old values for some operations, and apply all or only the first of them."""
    operations = random_operations(rng, base)
    delta = delta_file.append_records(base, delta, index.old_values(base, operations), Growth())
    TreeWriter(base).apply(operations[: rng.randrange(16)])
    return delta


@pytest.mark.parametrize("count", [10, pytest.param(500, marks=pytest.mark.long)])
def test_a_delta_can_absorb_its_successors_and_go_on_saving(count):
    for number in range(count):
        rng = Random(seed := f"{seeds.seed()} {number}")
        with (
            tempfile.TemporaryDirectory(dir="/dev/shm") as folder,
            closing(DeltaIndex(base := Path(folder))) as index,
        ):
            TreeWriter(base).apply(random_operations(rng, base) + random_operations(rng, base))
            expected = tree(base / "data")
            delta = Delta()
            for _ in range(rng.randrange(1, 6)):
                if rng.random() < 0.5:
                    delta = change(rng, base, index, delta)
                    continue
                with closing(DeltaIndex(base)) as next_index:
                    successor = change(rng, base, next_index, Delta())
                needed = index.missing_records(delta_file.read_records(base, successor))
                delta = delta_file.append_records(base, delta, needed, Growth())
            TreeWriter(base).apply(delta_file.undo_operations(base, delta))
            assert tree(base / "data") == expected, seed
