"""What a hold keeps, and which changes it rules out."""

import pytest
from msgspec.structs import replace

from edge.documents import Deployment
from edge.errors import ConfigError
from edge.model import Resources, ValueTable, Volume, substitution
from edge.model.workloads import HELD_PROGRAMS_MAX
from edge.tools.ctl.bundles import export
from edge.tools.ctl.deploy.revisions import held_sites, overrides
from edge.trust import grants
from tests.support import builders as a
from tests.support.replicas import image

TARIFFS = ValueTable(default="standard", site={"hotel": "night", "school": "day"})


def revision(number: int, **changes: object) -> Deployment:
    settings = {"image": image(number), "every": "site", "replicas": 0, "env": {"T": "@{t}"}}
    workload = a.workload(**settings | {"values": ("t",), "value_tables": {"t": TARIFFS}} | changes)
    return a.deployment(version=number, workloads=(workload,))


def held(newest: Deployment, source: Deployment, site: str) -> Deployment:
    return replace(newest, workloads=held_sites.hold_site(newest.workloads, source, site))


HELD = held(revision(2), revision(1), "hotel")


def test_only_the_held_site_gets_the_old_image() -> None:
    images = [substitution.workload_at_site(HELD.workloads[0], e).image for e in ("hotel", "other")]
    assert images == [image(1), image(2)]


def test_hold_copies_no_value_of_another_site() -> None:
    assert HELD.workloads[0].held[0].value_tables["t"].site == {"hotel": "night"}


def test_sites_with_one_program_share_it_and_leave_it_one_by_one() -> None:
    both = held(HELD, revision(1), "school")
    assert [each.value_tables for each in both.workloads[0].held] == [{"t": TARIFFS}]
    assert held_sites.release_site(both.workloads, "school") == HELD.workloads


def test_number_of_held_programs_is_limited() -> None:
    newest = revision(9)
    for number in range(1, HELD_PROGRAMS_MAX + 1):
        newest = held(newest, revision(number), f"site-{number}")
    with pytest.raises(ConfigError):
        held(newest, revision(9), "hotel")


def test_holding_on_a_revision_with_a_hold_keeps_what_the_site_ran() -> None:
    again = held(revision(3), HELD, "hotel")
    assert (again.held_sites, again.workloads[0].held[0].image) == ({"hotel": 1}, image(1))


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
        held_sites.carry_holds(HELD, revision(3, **change).workloads)
    with pytest.raises(ConfigError):
        held(revision(3, **change), revision(1), "hotel")


def test_hold_outlasts_a_stop_of_all_sites() -> None:
    stopped = [overrides.stop_workload(each) for each in HELD.workloads]
    assert held_sites.carry_holds(HELD, stopped)[0].held == HELD.workloads[0].held


def test_only_a_shared_setting_causes_a_warning() -> None:
    def warnings(after: Deployment) -> list[str]:
        carried = replace(after, workloads=held_sites.carry_holds(HELD, after.workloads))
        return list(held_sites.shared_change_warnings(HELD, carried))

    assert not warnings(revision(3, command=("new",)))
    (warning,) = warnings(revision(3, resources=Resources(memory=2**26)))
    assert "web.resources.memory" in warning


def test_bundle_has_the_images_of_its_own_site() -> None:
    def images(site: str) -> list[object]:
        found = export._images(HELD.workloads, "web", site, ["amd64"])  # noqa: SLF001 - needs no hub
        return [each for each, _, _ in found]

    assert (images("hotel"), images("school")) == ([image(1)], [image(2)])


def test_grant_of_a_deploy_key_covers_the_holds() -> None:
    released = replace(HELD, workloads=held_sites.without_holds(HELD.workloads))
    assert grants.template_digest(released) != grants.template_digest(HELD)


def test_held_site_keeps_the_names_that_its_programs_may_call() -> None:
    (web,) = revision(1, aliases=("www",)).workloads
    store = a.workload("store", reach="fleet")
    first = a.deployment(workloads=(web, store))
    source = held(first, first, "hotel")
    for edited in ((replace(web, aliases=()), store), (web, replace(store, name="pg"))):
        with pytest.raises(ConfigError):
            held_sites.carry_holds(source, edited)
    assert held_sites.carry_holds(source, (web, replace(store, name="pg", aliases=("store",))))
