"""Builds valid join files."""

from edge import documents, sealing
from edge.documents import Voucher
from edge.joinfile import JoinFile

OPERATOR = sealing.SigningKey(b"o" * 32)
SEED = b"j" * 32


def a_voucher(fleet="shop", seed=SEED):
    """Return a voucher for twenty sensors of one site."""
    return Voucher(
        fleet=fleet,
        id="v1",
        key=sealing.SigningKey(seed).public,
        site="store-7",
        uses=20,
        opens_at=0.0,
        closes_at=1e9,
        issued_at=0.0,
        labels={"role": "sensor"},
    )


def a_join(**changes):
    """Return a valid join file with ``changes`` applied."""
    parts = {
        "fleet": "shop",
        "root": "sha256:" + "a" * 64,
        "hubs": ("https://hub:8443",),
        "seed": SEED,
        "voucher": documents.sign(a_voucher(), OPERATOR),
        "floors": {"trust": 3},
    }
    return JoinFile(**{**parts, **changes})
