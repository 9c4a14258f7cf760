"""Add structured columns to events: site, device, slot, cause and timings."""

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"
branch_labels = None
depends_on = None

TEXTS = ("site", "node", "peer", "deployment", "slot", "cause", "operator")
NUMBERS = ("version", "term")
TIMES = ("happened_at", "dead_after", "taken_after", "served_after")


def upgrade() -> None:
    for name in TEXTS:
        _add(sa.Column(name, sa.Text, nullable=False, server_default=""))
    for name in NUMBERS:
        _add(sa.Column(name, sa.BigInteger, nullable=False, server_default="0"))
    for name in TIMES:
        _add(sa.Column(name, sa.Double, nullable=False, server_default="0"))


def downgrade() -> None:
    for name in (*TEXTS, *NUMBERS, *TIMES):
        op.drop_column("events", name)


def _add(column: sa.Column[object]) -> None:
    op.add_column("events", column)
