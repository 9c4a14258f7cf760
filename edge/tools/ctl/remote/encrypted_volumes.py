"""Keeps uploads to the volume of an encrypted workload off plain devices."""

from edge.documents import Member
from edge.encryption.labels import is_encrypted
from edge.encryption.workloads import requires_encryption
from edge.errors import TrustError
from edge.placement import volumes
from edge.remote.bodies import VolumeRequest
from edge.tools.ctl.fleet.fleet import Fleet


def check_upload(fleet: Fleet, member: Member, request: VolumeRequest) -> None:
    """Raise if the volume must be encrypted, and the device is not.

    A volume that no workload names, such as that of an image's ``VOLUME``, may be any workload's.
    """
    deployment = fleet.snapshot.newest_revision(request.deployment)
    if deployment is None or is_encrypted(fleet.ledger.labels_of(member.device)):
        return
    users = [each for each in deployment.workloads if request.volume in volumes.named_volumes(each)]
    for workload in users or deployment.workloads:
        if requires_encryption(deployment, workload):
            problem = f"{workload.name} requires encryption, and {member.name} is not encrypted"
            advice = "choose an encrypted device; see `edgectl get inventory`"
            raise TrustError("not-encrypted", f"cannot write {request.title}: {problem}; {advice}")
