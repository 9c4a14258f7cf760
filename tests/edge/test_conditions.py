"""Conditions fit in a report, and released programs still read reports and rows that have them."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from edge import conditions, documents, model
from edge.api.conditions import condition_rows
from edge.api.deployments import Status
from edge.api.nodes import ReplicaRow
from edge.documents import schemas
from node.desired.report_size import fit_report
from tests.support import builders as a
from tests.support.release_commits import RELEASE_0_1, RELEASE_0_2, RELEASE_0_3, RELEASE_0_5

N1 = a.Device("n1")
PROMOTION = conditions.Promotion("db/data", "n2", "--empty")
STATUS = conditions.add(a.status("web/web.1"), PROMOTION.to_condition("n3 is lost"))
REPORT = a.report(
    N1,
    replicas=(STATUS,),
    neighbours=(model.Neighbour("d2", "n2", "unknown", is_awaited=True),),
)
READ_WITH_RELEASE = """
import importlib, os, sys, msgspec
from edge import documents
assert documents.__file__.startswith(os.getcwd())
payload_type, report, module, status = sys.argv[1:]
report = documents.parse(payload_type, report.encode())
status = msgspec.json.decode(status, type=importlib.import_module(module).Status)
print(report.replicas[0].slot, report.neighbours[0].name, status.replicas[0].replica)
"""


def test_informational_fields_raise_no_schema_version():
    assert schemas.required_schema(REPORT)[0] == schemas.FIRST_SCHEMA
    assert schemas.downgrade_to_schema(REPORT, schemas.FIRST_SCHEMA + 1) == REPORT


def test_too_many_and_too_long_conditions_do_not_invalidate_a_report():
    long = conditions.create("later", "kind", text="x" * 10_000)
    report = replace(REPORT, replicas=(conditions.add(STATUS, *[long] * 50),))
    received = a.decode_unverified(a.signed(report))[0]
    assert conditions.find_promotion(received.replicas[0]) == PROMOTION


def test_an_oversized_report_gives_up_its_conditions_and_says_so():
    large = conditions.add(STATUS, conditions.create("later", "kind", text="x" * 4000))
    report = replace(REPORT, replicas=(large,) * 300, schemas=(schemas.CONDITIONS_CAPABILITY,))
    fitted = fit_report(report)
    assert fitted.replicas == (replace(large, conditions=()),) * 300
    assert not fitted.schemas


@pytest.mark.long
@pytest.mark.parametrize(
    ("commit", "schema", "status_module"),
    [
        (RELEASE_0_1, 1, "edge.ctl.shapes"),
        (RELEASE_0_2, 10, "edge.api.deployments"),
        (RELEASE_0_3, 11, "edge.api.deployments"),
        (RELEASE_0_5, 13, "edge.api.deployments"),
    ],
)
def test_a_release_reads_current_reports_and_rows(tmp_path, commit, schema, status_module):
    export = ["git", "-c", "safe.directory=*", "archive", commit, "edge"]
    source = subprocess.check_output(export, cwd=Path(__file__).parents[2])
    subprocess.run(["tar", "x"], input=source, cwd=tmp_path, check=True)
    sent = schemas.downgrade_report(REPORT, schemas.Notice(schema=schema, hub=schema))
    assert (sent == REPORT) == (schema > schemas.FIRST_SCHEMA)
    row = ReplicaRow(
        deployment="web",
        workload="web",
        replica="web.1",
        revision=1,
        node="n1",
        site="lab",
        state="waiting",
        healthy=False,
        conditions=condition_rows(STATUS.conditions),
    )
    status = Status(name="web", version=1, replicas=(row,), has_conditions=True)
    command = [sys.executable, "-c", READ_WITH_RELEASE]
    command += [documents.type_of(sent), documents.encode(sent)]
    command += [status_module, msgspec.json.encode(status)]
    assert subprocess.check_output(command, cwd=tmp_path).split() == [b"web/web.1", b"n2", b"web.1"]
