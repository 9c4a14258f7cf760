"""Verification rules for releases: revisions that a deploy key signed.

An operator's grant names the revision on which releases are based. A release may differ from that
revision only in the images of workloads that have `deploy_keys`. Each such image must be signed by
one of its own workload's keys. Here, a mounted image counts as a workload of its own
(`grants.release_targets`). docs/adr/0026-deploy-keys.md gives the reasons.
"""

import re
from typing import cast

from msgspec.structs import replace

from edge.documents import Deployment, Grant, ReleasedImage, RestrictedKey
from edge.errors import WireError
from edge.model import Image, Workload
from edge.trust import authority, grants, operator_rules
from edge.trust.grants import RELEASES_PER_GRANT_MAX
from edge.trust.ledger import Ledger
from edge.trust.rule_input import VerificationInput
from edge.trust.verdict import Refused, unauthorised
from edge.util.text_utils import join_truncated, without_advice

TAG_PATTERN = r"([A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?"
RENEWAL_ADVICE = "an operator must deploy it again"


def verify_release(context: VerificationInput) -> Refused | None:
    """Verify a release: its deploy key, its grant, and that only permitted images changed."""
    release = cast("Deployment", context.document)
    time = context.expiry_check_at
    if context.is_held and time is not None:
        time = release.issued_at  # it already runs, so it must stay readable after its key expires
    key = authority.verified_restricted_key(context.ledger, context.signers, time)
    if isinstance(key, Refused):
        return key
    if key.role != "deploy" or not grants.names_key(release, key.name):
        return _out_of_scope(f"no workload of {release.name} names {key.title} in `deploy_keys`")
    try:
        grant, operators = grants.open_embedded(release.grant, Grant)
        return (
            _check_template(release, grant)
            or _check_grantor(context, operators)
            or _check_numbers(release, grant)
            or _check_images(context, release, grant, key)
            or (None if context.was_accepted else _check_not_replayed(context, release, grant))
        )
    except WireError as error:
        return Refused(reason="malformed", problem=str(error))


def image_problem(workload: Workload, granted: Image) -> str:
    """Return why a workload's image cannot replace the one in its grant, or ""."""
    image = workload.image
    if (
        replace(image, digest=granted.digest, platforms=granted.platforms, tag=granted.tag)
        != granted
    ):
        return f"the image of {workload.name} must come from {granted.reference}, as deployed"
    if image.on_hub and not workload.deploy_key_uploads:
        return (
            f"the image of {workload.name} is on the hub, which needs `deploy_key_uploads = true`"
        )
    if not re.fullmatch(TAG_PATTERN, image.tag):
        return f"the image of {workload.name} has an invalid tag"
    architectures = {each.architecture for each in image.platforms}
    if lacking := sorted({each.architecture for each in granted.platforms} - architectures):
        advice = "build it for the same architectures as before, or have an operator deploy it"
        return f"the image of {workload.name} lacks {join_truncated(lacking)}; {advice}"
    return ""


def lapsed_authority(ledger: Ledger, newest: Deployment, now: float) -> str:
    """Return why a device that lacks an accepted revision would now reject it, or ""."""
    signer = ledger.releasing_key(newest)
    if signer is None:
        return authority.lapsed_signers(ledger, newest.stream, now)
    times = {**dict.fromkeys(sorted(grants.releasing_keys(newest)), 0.0), signer.key: now}
    verdicts = (
        *(authority.verified_restricted_key(ledger, frozenset({k}), t) for k, t in times.items()),
        authority.verified_signing_operators(ledger, ledger.signed[newest.stream], now),
    )
    problem = next((each.problem for each in verdicts if isinstance(each, Refused)), "")
    return without_advice(problem)


def images_of_removed_keys(ledger: Ledger, revision: Deployment) -> list[str]:
    """Return the workloads in which an unsigned revision keeps a removed key's released image."""
    newest = ledger.deployments.get(revision.name)
    if newest is None:
        return []
    listed = {key for key, each in ledger.restricted_keys.items() if not each.is_removed}
    images = grants.target_images(revision.workloads)
    return [
        each.name
        for each in grants.release_targets(newest.workloads)
        if each.name in newest.released and images.get(each.name) == each.image
        if listed.isdisjoint(grants.open_embedded(newest.released[each.name], ReleasedImage)[1])
    ]


def _check_template(release: Deployment, grant: Grant) -> Refused | None:
    original = grants.with_images(release, grant.images)
    if release.compatible or grants.template_digest(original) != grant.template:
        return _out_of_scope(
            f"it differs from revision {grant.revision} of {grant.name} in more than the images "
            "of the workloads with `deploy_keys`"
        )
    return None


def _check_grantor(context: VerificationInput, operators: frozenset[str]) -> Refused | None:
    """Check that the operators who signed the grant could still sign the whole revision."""
    refused = operator_rules.verify_deployment(replace(context, signers=operators))
    if refused is None or refused.reason == "malformed":
        return refused
    return replace(refused, problem=f"its grant is not valid ({refused.problem}); {RENEWAL_ADVICE}")


def _check_numbers(release: Deployment, grant: Grant) -> Refused | None:
    if not 0 < release.version - grant.revision <= RELEASES_PER_GRANT_MAX:
        problem = f"a grant covers the {RELEASES_PER_GRANT_MAX} revisions after {grant.revision}"
        return Refused(reason="counter-jump", problem=f"{problem}; {RENEWAL_ADVICE}")
    is_valid = release.fallback >= grant.revision or 0 < release.fallback == grant.fallback
    # Without a rollback target, every device updates at once, which only `[rollout]` forbids.
    is_valid |= release.effective_rollout is None
    problem = f"its grant does not allow revision {release.fallback} as the rollback target"
    return None if is_valid else _out_of_scope(problem)


def _check_images(
    context: VerificationInput, release: Deployment, grant: Grant, key: RestrictedKey
) -> Refused | None:
    if key.key not in grants.releasing_keys(release):
        return _out_of_scope(f"it has no image from {key.title}")
    targets = list(grants.release_targets(release.workloads))
    changed = [e for e in targets if e.image != grant.images.get(e.name, e.image)]
    if not {each.name for each in changed} <= release.released.keys() <= grant.images.keys():
        return _out_of_scope("an image is not signed by a deploy key that its workload names")
    released = (each for each in targets if each.name in release.released)
    return next(filter(None, (_check_image(context, each, grant, key) for each in released)), None)


def _check_image(
    context: VerificationInput, workload: Workload, grant: Grant, key: RestrictedKey
) -> Refused | None:
    release = cast("Deployment", context.document)
    record, signers = grants.open_embedded(release.released[workload.name], ReleasedImage)
    expected = grants.released_image(release, workload.name, workload.image)
    is_new = record.revision == release.version
    if (
        replace(record, revision=release.version) != expected
        or not grant.revision < record.revision <= release.version
        or (is_new and signers != {key.key})
    ):
        return _out_of_scope(f"the signature on the image of {workload.name} does not match")
    # An image that is carried on outlives its key's expiry, but not the key's removal.
    signer = authority.verified_restricted_key(
        context.ledger, signers, None if context.was_accepted else 0.0
    )
    if isinstance(signer, Refused):
        problem = f"the image of {workload.name} is no longer authorised: {signer.problem}"
        return unauthorised(problem)
    if signer.role != "deploy" or signer.name not in workload.deploy_keys:
        allowed = join_truncated(workload.deploy_keys)
        return _out_of_scope(f"only {allowed} may release {workload.name}, not {signer.title}")
    if problem := image_problem(workload, grant.images[workload.name]):
        return _out_of_scope(problem)
    return None


def _check_not_replayed(
    context: VerificationInput, release: Deployment, grant: Grant
) -> Refused | None:
    """Reject a release that would undo a later revision by an operator or by another key."""
    newest = context.ledger.deployments.get(release.name)
    if newest is not None and release.version < newest.version:
        is_current = _may_precede(newest, context.digest, grant)
    else:
        is_current = grant.revision >= _oldest_valid_grant(context.ledger, release)
    if not is_current:
        problem = f"its grant is for revision {grant.revision}, which an operator has replaced"
        return Refused(reason="rolled-back", problem=problem)
    if newest is None or newest.version >= release.version:
        return None
    for name, earlier in newest.released.items():
        carried = release.released.get(name)
        if carried != earlier and (_revision(carried) or grant.revision) <= _revision(earlier):
            problem = f"it undoes the release of {name} in revision {_revision(earlier)}"
            return Refused(reason="rolled-back", problem=problem)
    return None


def _revision(record: str | None) -> int:
    return grants.open_embedded(record, ReleasedImage)[0].revision if record else 0


def _oldest_valid_grant(ledger: Ledger, release: Deployment) -> int:
    """Return the newest revision that may be an operator's: it ends all earlier grants."""
    head = ledger.head(release.stream)
    last = ledger.releases.get(release.name)
    if head is None:
        return 0
    return last.grant if last and (last.revision,) >= head.counter else head.counter[0]


def _may_precede(newest: Deployment, digest: str, grant: Grant) -> bool:
    """Return whether an older release may be stored as the newest revision's rollback target.

    That target is named only by its number, which a deploy key could sign with any old grant.
    """
    if grants.is_release(newest):
        return grants.grant_of(newest) == grant
    return newest.parent == digest


def _out_of_scope(problem: str) -> Refused:
    return Refused(reason="out-of-scope", problem=problem)
