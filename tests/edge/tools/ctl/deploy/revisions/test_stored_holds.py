"""What a hold in a revision of release 0.6.0 keeps, and which changes it rules out."""

import pytest
from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import ConfigError
from edge.model import ValueTable, Volume, substitution
from edge.tools.ctl.bundles import export
from edge.tools.ctl.deploy.revisions import overrides, stored_holds
from edge.trust import grants
from tests.support import builders as a
from tests.support.replicas import image
from tests.support.stored_holds import with_stored_hold

TARIFFS = ValueTable(default="standard", site={"hotel": "night", "school": "day"})


def revision(number: int, **changes: object) -> Deployment:
    settings = {"image": image(number), "every": "site", "replicas": 0, "env": {"T": "@{t}"}}
    workload = a.workload(**settings | {"values": ("t",), "value_tables": {"t": TARIFFS}} | changes)
    return a.deployment(version=number, workloads=(workload,))


HELD = with_stored_hold(revision(2), revision(1), "hotel")


def test_only_the_held_site_gets_the_old_image() -> None:
    images = [substitution.workload_at_site(HELD.workloads[0], e).image for e in ("hotel", "other")]
    assert images == [image(1), image(2)]


@pytest.mark.parametrize(
    "change",
    [
        {"name": "renamed"},
        {"ports": (a.port(80),)},
        {"volumes": (Volume(source="data", target="/data"),)},
        {"user": "1000"},
        {"secrets": {"token": "$TOKEN"}},
        {"every": "", "replicas": 1},
        {"sites": ("school",)},
    ],
)
def test_change_that_the_old_program_may_not_survive_is_refused(change) -> None:
    with pytest.raises(ConfigError):
        stored_holds.carry_holds(HELD, revision(3, **change).workloads)


def test_hold_outlasts_a_stop_of_all_sites() -> None:
    stopped = [overrides.stop_workload(each) for each in HELD.workloads]
    assert stored_holds.carry_holds(HELD, stopped)[0].held == HELD.workloads[0].held


def test_bundle_has_the_images_of_its_own_site() -> None:
    def images(site: str) -> list[object]:
        found = export._images(HELD.workloads, "web", site, ["amd64"])  # noqa: SLF001 - needs no hub
        return [each for each, _, _ in found]

    assert (images("hotel"), images("school")) == ([image(1)], [image(2)])


def test_grant_of_a_deploy_key_covers_the_holds() -> None:
    released = replace(HELD, workloads=stored_holds.without_holds(HELD.workloads))
    assert grants.template_digest(released) != grants.template_digest(HELD)


def test_held_site_keeps_the_names_that_its_programs_may_call() -> None:
    (web,) = revision(1, aliases=("www",)).workloads
    store = a.workload("store", reach="fleet")
    first = a.deployment(workloads=(web, store))
    source = with_stored_hold(first, first, "hotel")
    for edited in ((replace(web, aliases=()), store), (web, replace(store, name="pg"))):
        with pytest.raises(ConfigError):
            stored_holds.carry_holds(source, edited)
    assert stored_holds.carry_holds(source, (web, replace(store, name="pg", aliases=("store",))))
