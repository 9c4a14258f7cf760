"""Add event columns for job runs: run, outcome, attempt, exit code and duration."""

import sqlalchemy as sa
from alembic import op

revision = "0004"
down_revision = "0003"
branch_labels = None
depends_on = None

TEXT_COLUMNS = ("run", "outcome")
INTEGER_COLUMNS = ("attempt", "code")


def upgrade() -> None:
    for name in TEXT_COLUMNS:
        _add(sa.Column(name, sa.Text, nullable=False, server_default=""))
    for name in INTEGER_COLUMNS:
        _add(sa.Column(name, sa.BigInteger, nullable=False, server_default="0"))
    _add(sa.Column("took", sa.Double, nullable=False, server_default="0"))


def downgrade() -> None:
    for name in (*TEXT_COLUMNS, *INTEGER_COLUMNS, "took"):
        op.drop_column("events", name)


def _add(column: sa.Column[object]) -> None:
    op.add_column("events", column)
