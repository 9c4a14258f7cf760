"""Add structured columns to events: site, device, replica, cause and timings."""

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"
branch_labels = None
depends_on = None

TEXT_COLUMNS = ("site", "node", "peer", "deployment", "slot", "cause", "operator")
INTEGER_COLUMNS = ("version", "term")
TIME_COLUMNS = ("happened_at", "dead_after", "taken_after", "served_after")


def upgrade() -> None:
    for name in TEXT_COLUMNS:
        _add(sa.Column(name, sa.Text, nullable=False, server_default=""))
    for name in INTEGER_COLUMNS:
        _add(sa.Column(name, sa.BigInteger, nullable=False, server_default="0"))
    for name in TIME_COLUMNS:
        _add(sa.Column(name, sa.Double, nullable=False, server_default="0"))


def downgrade() -> None:
    for name in (*TEXT_COLUMNS, *INTEGER_COLUMNS, *TIME_COLUMNS):
        op.drop_column("events", name)


def _add(column: sa.Column[object]) -> None:
    op.add_column("events", column)
