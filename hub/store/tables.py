"""SQLAlchemy definitions of the hub's tables, which the migrations create, except `AUDIT_LOG`."""

import sqlalchemy as sa

SQLALCHEMY_METADATA = sa.MetaData()
ROW_ID_TYPE = sa.BigInteger().with_variant(sa.Integer(), "sqlite")
SIGNED_DOCUMENTS = sa.Table(
    "documents",
    SQLALCHEMY_METADATA,
    sa.Column("id", ROW_ID_TYPE, primary_key=True),
    sa.Column("kind", sa.Text),
    sa.Column("stream", sa.Text),
    sa.Column("version", sa.BigInteger),
    sa.Column("counter", sa.Text),
    sa.Column("digest", sa.Text),
    sa.Column("envelope", sa.LargeBinary),
    sa.Column("at", sa.Double),
)
DEVICE_REPORTS = sa.Table(
    "reports",
    SQLALCHEMY_METADATA,
    sa.Column("device", sa.Text, primary_key=True),
    sa.Column("envelope", sa.LargeBinary),
    sa.Column("facts", sa.LargeBinary),
    sa.Column("instances", sa.Text),
    sa.Column("at", sa.Double),
)
REPLICA_PLACEMENTS = sa.Table(
    "placements",
    SQLALCHEMY_METADATA,
    sa.Column("slot", sa.Text, primary_key=True),
    sa.Column("node", sa.Text),
    sa.Column("term", sa.BigInteger),
)
CERTIFICATES = sa.Table(
    "certificates",
    SQLALCHEMY_METADATA,
    sa.Column("serial", sa.Text, primary_key=True),
    sa.Column("subject", sa.Text),
    sa.Column("key", sa.Text),
    sa.Column("issued_at", sa.Double),
    sa.Column("not_after", sa.Double),
    sa.Column("pem", sa.LargeBinary),
)
ROLLOUTS = sa.Table(
    "rollouts",
    SQLALCHEMY_METADATA,
    sa.Column("deployment", sa.Text, primary_key=True),
    sa.Column("version", sa.BigInteger),
    sa.Column("memory", sa.LargeBinary),
)
ROLLOUT_HEALTH_REPORTS = sa.Table(
    "evidence",
    SQLALCHEMY_METADATA,
    sa.Column("deployment", sa.Text, primary_key=True),
    sa.Column("version", sa.BigInteger),
    sa.Column("proofs", sa.LargeBinary),
)
EVENTS = sa.Table(
    "events",
    SQLALCHEMY_METADATA,
    sa.Column("id", ROW_ID_TYPE, primary_key=True),
    sa.Column("at", sa.Double),
    sa.Column("kind", sa.Text),
    sa.Column("subject", sa.Text),
    sa.Column("text", sa.Text),
    sa.Column("happened_at", sa.Double),
    sa.Column("site", sa.Text),
    sa.Column("node", sa.Text),
    sa.Column("peer", sa.Text),
    sa.Column("deployment", sa.Text),
    sa.Column("slot", sa.Text),
    sa.Column("version", sa.BigInteger),
    sa.Column("term", sa.BigInteger),
    sa.Column("cause", sa.Text),
    sa.Column("operator", sa.Text),
    sa.Column("dead_after", sa.Double),
    sa.Column("taken_after", sa.Double),
    sa.Column("served_after", sa.Double),
    sa.Column("run", sa.Text),
    sa.Column("outcome", sa.Text),
    sa.Column("attempt", sa.BigInteger),
    sa.Column("code", sa.BigInteger),
    sa.Column("took", sa.Double),
)
AUDIT_LOG = sa.Table(
    "audit",
    SQLALCHEMY_METADATA,
    sa.Column("id", ROW_ID_TYPE, primary_key=True),
    sa.Column("key", sa.Text, nullable=False, index=True),
    sa.Column("digest", sa.Text, nullable=False),
    sa.Column("hour", sa.BigInteger, nullable=False, index=True),
    sa.Column("at", sa.Double, nullable=False),
    sa.Column("stream", sa.Text, nullable=False),
    sa.Column("version", sa.BigInteger, nullable=False),
    sa.Column("deployment", sa.Text, nullable=False),
    sa.Column("operator", sa.Text, nullable=False),
    sa.Column("envelope", sa.Text, nullable=False),
)
"""Added without a new schema revision, so that release 0.2.0 can still use the database."""
METADATA_TABLE = sa.Table(
    "meta",
    SQLALCHEMY_METADATA,
    sa.Column("key", sa.Text, primary_key=True),
    sa.Column("value", sa.Text),
)
