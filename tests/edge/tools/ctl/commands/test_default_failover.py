"""The failover mode that `edgectl deploy` signs, or refuses, for workloads with data."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import manifest
from edge.errors import ImageError
from edge.model import VolumeStatus
from edge.tools.ctl.deploy.fitting import changed_defaults
from edge.tools.ctl.output.exits import ExitCode
from tests.support import builders, deploying_site, scripted_site
from tests.support.scripted_site import DEVICES

pytestmark = pytest.mark.slow
any_image_site = deploying_site.site
DATA = 'volumes = ["data:/data"]\n'
FOLDER = 'volumes = ["/srv/data:/data"]\n'
FUNCTION = "run = { http = 8080 }\n"
REPLICATED = f"{DATA}replicate = {{ failover_after = 30 }}\n"
AVAILABLE = 'failover = "available"\n'
CHANGE = 'env = { A = "1" }\n'
STACK = """name: shop
services:
  db:
    image: registry.example/{}:1
    deploy: {{ labels: [swarm] }}
"""
COMPOSE = """name: shop
services:
  db:
    image: registry.example/db:1
    volumes: ["data:/data"]
    x-edge: {{ {} }}
  web:
    image: registry.example/web:1
volumes:
  data: {{ {} }}
"""


@pytest.fixture
def site(any_image_site, monkeypatch):
    """Return a site of two devices, where the image `postgres` has a `VOLUME`."""

    def declared_volume_paths(_, name, _image_id):
        if name.endswith("/unreadable"):
            raise ImageError("the registry has lost the configuration")
        return ("/data",) if name.endswith("/postgres") else ()

    monkeypatch.setattr(deploying_site.AnyImage, "declared_volume_paths", declared_volume_paths)
    add_device(any_image_site, "n2")
    return any_image_site


def add_device(site, name):
    assert not site.hub.submit(builders.node(DEVICES[name]))
    site.report(name)


def remove_third_device(site):
    assert site.run("node revoke n3 --yes") == 0


def shop(db, *, image="db", web=None, head=""):
    text = f'name = "shop"\n{head}\n[workload.db]\nimage = "registry.example/{image}:1"\n{db}'
    return text if web is None else f'{text}[workload.web]\nimage = "registry.example/db:1"\n{web}'


def deploy(site, text):
    """Return whether a file is accepted. No device starts it, so the command may time out."""
    file = "shop.toml" if text.startswith("name =") else "compose.yaml"
    Path(file).write_text(text)
    return site.run(f"deploy {file} --yes --timeout 1s") in {ExitCode.OK, ExitCode.TIMED_OUT}


def modes(site):
    return [each.failover for each in site.revision.workloads]


def sign_as_released(site, text):
    """Sign what release 0.6.0 made of a manifest: the workloads as they are parsed."""
    parsed = manifest.parse(text)
    images = {e: builders.image(reference=e.rpartition(":")[0]) for e in manifest.images(parsed)}
    workloads = manifest.resolve(parsed, images)
    revision = builders.deployment("shop", workloads=workloads)
    assert not site.hub.submit(replace(revision, together=parsed.together))


def pending(site):
    lines = changed_defaults.describe_pending_defaults(site.revision)
    return [each for each in lines if "failover" in each]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (shop(""), ["available"]),
        (shop(DATA), ["none"]),
        (shop(f'{DATA}every = "site"\n'), ["none"]),
        (shop(f"{DATA}replicas = 2\n"), ["none"]),
        (shop(f'{DATA}rejoin = "keep_taker"\n'), ["none"]),
        (shop(f"{DATA}replicate = {{ copies = 0 }}\n"), ["none"]),
        (shop(FOLDER), ["none"]),
        (shop('volumes = ["/srv/data:/data:ro"]\n'), ["available"]),
        (shop(FUNCTION), ["none"]),
        (shop("", image="postgres"), ["none"]),
        (shop("", image="unreadable"), ["none"]),
        (shop('volumes = ["data:/data:cache"]\n', image="postgres"), ["available"]),
        (shop(DATA, web=""), ["none", "available"]),
        (shop(DATA, web="", head="together = true"), ["none", "none"]),
        (shop(FOLDER + AVAILABLE, web="", head="together = true"), ["available", "available"]),
        (shop(FUNCTION + AVAILABLE), ["available"]),
        (shop(AVAILABLE, image="unreadable"), ["available"]),
        (STACK.format("db"), ["available"]),
        (STACK.format("postgres"), ["none"]),
        (COMPOSE.format("failover: available", "x-edge: { cache: true }"), ["available", "none"]),
    ],
)
def test_only_a_workload_without_data_fails_over_by_default(site, text, expected):
    assert deploy(site, text)
    assert modes(site) == expected
    assert not pending(site)
    assert site.run("show shop") == 0
    assert deploy(site, site.out.decode()[site.out.decode().index("name =") :])
    assert site.revision.version == 1


@pytest.mark.parametrize(
    "text",
    [
        shop(DATA + AVAILABLE),
        shop(f'{DATA}failover = "strict"\n'),
        shop(f"{DATA}{AVAILABLE}replicate = {{ copies = 0 }}\n"),
        shop(AVAILABLE, image="postgres"),
        shop(DATA, web=AVAILABLE, head="together = true"),
        COMPOSE.format("failover: available", ""),
    ],
)
def test_a_written_mode_is_refused_for_a_volume_without_a_standby(site, text):
    assert not deploy(site, text)
    assert "shop" not in site.ledger.deployments
    assert all(each in site.err for each in ("`failover`", "`replicate`", ":cache"))


@pytest.mark.parametrize(
    "text",
    [
        shop(REPLICATED, web="", head="together = true"),
        COMPOSE.format("replicate: { failover_after: 30s }", ""),
    ],
)
def test_a_replicated_group_is_strict_at_a_site_of_three_devices(site, text):
    add_device(site, "n3")
    assert deploy(site, text)
    assert {(e.failover, e.lease) for e in site.revision.workloads} == {("strict", 30)}
    assert [len(each.voters) for each in site.ledger.voters.values()] == [3]


@pytest.mark.parametrize(
    "text",
    [
        shop(REPLICATED),
        shop(f'{REPLICATED}every = "site"\n'),
        COMPOSE.format("replicate: true", ""),
    ],
)
def test_replication_at_a_pair_is_refused_until_the_mode_is_written(site, text):
    remove_third_device(site)
    assert not deploy(site, text)
    assert not site.ledger.deployments
    assert all(each in site.err for each in ('"available"', '"none"', "witness"))


@pytest.mark.parametrize("mode", ["available", "none"])
def test_one_line_chooses_the_mode_of_a_replicated_group(site, mode):
    remove_third_device(site)
    text = shop(f'{REPLICATED}failover = "{mode}"\n', web="", head="together = true")
    assert deploy(site, text)
    assert modes(site) == [mode, mode]
    assert not pending(site)


def test_a_site_with_too_few_voters_counts_as_small(site):
    add_device(site, "n3")
    assert deploy(site, shop(f'{REPLICATED}failover = "none"\n'))
    assert site.run("site voters home --set n1") == 0
    assert not deploy(site, shop(REPLICATED))
    assert modes(site) == ["none"]


@pytest.mark.parametrize(
    ("db", "devices", "after"),
    [
        (DATA, 3, "none"),
        (f'{DATA}rejoin = "keep_taker"\n', 3, "none"),
        (FOLDER, 3, "none"),
        (FUNCTION, 3, "none"),
        (REPLICATED, 3, "strict"),
        (REPLICATED, 2, "refused"),
        (REPLICATED + AVAILABLE, 2, "available"),
        (DATA + AVAILABLE, 3, "refused"),
    ],
)
def test_a_released_revision_keeps_its_mode_until_its_file_changes(site, db, devices, after):
    if devices == 3:
        add_device(site, "n3")
    else:
        remove_third_device(site)
    sign_as_released(site, shop(db))
    assert deploy(site, shop(db))
    assert (site.revision.version, len(site.ledger.voters)) == (1, 0)
    assert len(pending(site)) == 1

    is_accepted = deploy(site, shop(db + CHANGE))
    assert (modes(site)[0] if is_accepted else "refused") == after
    assert bool(pending(site)) == (after == "refused")


def test_doctor_names_a_released_workload_whose_data_is_in_its_images_volume(site):
    sign_as_released(site, shop("", image="postgres"))
    volume = VolumeStatus(deployment="shop", volume="db-1", slot="shop/db.1", from_image=True)
    site.report("n1", "shop/db.1", volumes=(volume,))
    site.run("doctor -o json")
    defaults = (each["text"] for each in json.loads(site.out) if each["subject"] == "defaults")
    assert sum("failover" in each for each in defaults) == 1


def test_removing_a_written_mode_is_a_change(site):
    assert deploy(site, shop(FOLDER + AVAILABLE))
    assert deploy(site, shop(FOLDER))
    assert modes(site) == ["none"]


def test_a_command_can_still_change_a_revision_whose_mode_a_file_may_not_have(site, monkeypatch):
    sign_as_released(site, shop(DATA + AVAILABLE))
    assert site.run("scale shop 1 --yes") == 0
    scripted_site.sign_stops_as_revisions(monkeypatch)
    assert site.run("stop shop --yes") == 0
    assert site.revision.version == 2


def test_each_choice_for_a_pair_has_a_line_of_its_own(site):
    remove_third_device(site)
    assert not deploy(site, shop(REPLICATED))
    choices = zip(('"available"', '"none"', "witness"), site.err.splitlines()[-3:], strict=True)
    assert all(choice in line for choice, line in choices)


def test_a_stop_or_start_is_not_taken_for_a_rename(site):
    add_device(site, "n3")
    every = 'every = "site"\n'
    assert deploy(site, shop(REPLICATED + every, web=every))
    for command in ("stop shop", "start shop"):
        assert site.run(command) == 0
        assert "rename" not in site.err


def test_an_unapproved_device_neither_votes_nor_counts_as_the_third(site):
    site.report("n3")
    assert not deploy(site, shop(REPLICATED))
    assert not site.ledger.voters
    assert deploy(site, shop('failover = "strict"\n'))
    assert site.ledger.voters["home"].voters == (DEVICES["n1"].id, DEVICES["n2"].id)
    assert "n3" in site.err


@pytest.mark.parametrize("settings", ["replicate: true", "replicate: { every: 1h, max_lag: 1m }"])
def test_advice_for_a_compose_file_is_in_yaml(site, settings):
    """The first is refused for the fleet, and the second by the parser."""
    Path("compose.yaml").write_text(COMPOSE.format(settings, ""))
    assert site.run("deploy compose.yaml --yes --timeout 1s")
    assert (': "' in site.err, ' = "' in site.err) == (True, False)
