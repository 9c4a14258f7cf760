"""Signed documents: their types, payload types, revision histories and encoding.

A stream is the sequence of versions of one document, such as ``deployment/web``.

A document that gives instructions changes its schema only with a new payload type
(``…deployment.v2+json``). Unknown fields are rejected, so a device never acts on a
partly understood document. Status reports (`TOLD`) may gain fields, which older readers
skip. Reserved kinds are rejected until the features that need them exist.

`stored_copies` and `stored_reports` read encodings that only earlier releases have signed.
"""

from edge.documents.base import (
    PEM_MAX,
    Box,
    Document,
    Id,
    Ids,
    Parent,
    Recipient,
    Scheduling,
    SecretName,
    SettingsDocument,
    Subject,
    Threshold,
)
from edge.documents.codec import (
    SHAPES,
    TOLD,
    encode,
    identity,
    kind_of,
    parse,
    payload_type,
    sign,
    type_of,
)
from edge.documents.deploy_keys import Grant, ReleasedImage, RestrictedKey, RestrictedKeys
from edge.documents.kinds import RESERVED
from edge.documents.operator_signed import (
    Command,
    Control,
    Deployment,
    Emergency,
    ImageOrigin,
    Integration,
    Maintenance,
    Node,
    Revocation,
    Secret,
    SecretValue,
    Session,
    SiteNetwork,
    SiteSettings,
    SiteStop,
    Tombstone,
    Voters,
    Voucher,
)
from edge.documents.root_signed import HubSite, KeySet, Operator, Scope, Trust
from edge.documents.sites import SiteRecord
from edge.documents.upgrades import Upgrade
from edge.documents.voices import (
    Assignment,
    Beacon,
    CertificateRequest,
    DeviceKeys,
    Member,
    Plan,
    PlanSlot,
    Report,
    SiteMember,
)

__all__ = [
    "PEM_MAX",
    "RESERVED",
    "SHAPES",
    "TOLD",
    "Assignment",
    "Beacon",
    "Box",
    "CertificateRequest",
    "Command",
    "Control",
    "Deployment",
    "DeviceKeys",
    "Document",
    "Emergency",
    "Grant",
    "HubSite",
    "Id",
    "Ids",
    "ImageOrigin",
    "Integration",
    "KeySet",
    "Maintenance",
    "Member",
    "Node",
    "Operator",
    "Parent",
    "Plan",
    "PlanSlot",
    "Recipient",
    "ReleasedImage",
    "Report",
    "RestrictedKey",
    "RestrictedKeys",
    "Revocation",
    "Scheduling",
    "Scope",
    "Secret",
    "SecretName",
    "SecretValue",
    "Session",
    "SettingsDocument",
    "SiteMember",
    "SiteNetwork",
    "SiteRecord",
    "SiteSettings",
    "SiteStop",
    "Subject",
    "Threshold",
    "Tombstone",
    "Trust",
    "Upgrade",
    "Voters",
    "Voucher",
    "encode",
    "identity",
    "kind_of",
    "parse",
    "payload_type",
    "sign",
    "type_of",
]
