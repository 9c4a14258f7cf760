"""Issues the client certificates that submitted enrolments and certificate requests need.

`hub.keys.enrolment` has the policy and `hub.keys.authority` signs. An enrolment record or
certificate request that is already known gets the same certificate again, so a device that lost the
response can retry.
"""

from msgspec import Struct

from edge import sealing
from edge.api.hub import Result
from edge.trust import Refused, hubkeys, rekeying
from hub.intake import bundles
from hub.intake.bundles import CertificateSubject, DocumentBatchResult, certificate_subject
from hub.keys import authority, enrolment, identity
from hub.keys.enrolment import IssuedCertificate
from hub.keys.identity import HubIdentity
from hub.store.state import HubState


class CertificateIssuer(Struct, frozen=True, kw_only=True):
    """Issues client certificates with the hub's CA; ``lifetime`` is in seconds."""

    identity: HubIdentity
    lifetime: float

    def issue_requested_certificates(
        self, state: HubState, bundle: DocumentBatchResult, now: float
    ) -> tuple[tuple[Result, ...], tuple[IssuedCertificate, ...]]:
        """Issue the certificates that a batch of verified documents requests.

        Returns an API result for each document, and the newly issued certificates.

        New certificates are added to ``state``; the caller must commit them.
        """
        results: list[Result] = []
        new: list[IssuedCertificate] = []
        for verdict in bundle.verdicts:
            certificate = b""
            document = None if isinstance(verdict, Refused) else verdict.document
            if document and (request := certificate_subject(document)):
                existing = state.issued.setdefault(request.subject, [])
                issued = enrolment.find_reusable_certificate(existing, request.key, now)
                if issued is None:
                    issued = identity.issue_client_certificate(
                        self.identity, request.subject, request.key, now, self.lifetime
                    )
                    existing.append(issued)
                    new.append(issued)
                certificate = issued.pem
            results.append(bundles.to_api_result(verdict, certificate))
        return tuple(results), tuple(new)


def certificate_owner(certificate: str, state: HubState) -> CertificateSubject | None:
    """Return the subject of a certificate (DER, base64url) issued by a fleet CA.

    An earlier hub's CA counts too, unless `edge-hub rekey` has retired it.
    """
    try:
        der = sealing.from_text(certificate)
    except ValueError:
        return None
    chain = tuple(state.cache.trust_documents())
    since_rekey = chain[rekeying.count_retired_lists(chain) :]
    cas = {hubkeys.ca_certificate(each.ca).encode() for each in since_rekey}
    owner = authority.identify_certificate_holder(der, sorted(each for each in cas if each.strip()))
    if owner is None:
        return None
    name, key = owner
    return CertificateSubject(subject=name, key=sealing.to_text(key))
