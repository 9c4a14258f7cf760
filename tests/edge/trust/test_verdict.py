"""Reason codes of rejections."""

import typing

from edge.trust import verdict
from edge.trust.verdict import Refused
from tests.support import builders as a
from tests.support.verification import sign_and_verify


def test_reason_codes_are_unique_lower_case_words():
    reasons = typing.get_args(verdict.RejectReason)
    assert len(set(reasons)) == len(reasons)
    assert all(each.replace("-", "").isalpha() and each.islower() for each in reasons)


def test_a_rejection_names_the_document_kind():
    verdict_on = sign_and_verify(a.deployment(), a.ledger_of([a.signed(a.trusted())]), a.HUB)
    assert isinstance(verdict_on, Refused)
    assert (verdict_on.kind, verdict_on.reason) == ("deployment", "not-authorised")
