"""`edgectl apply` on a folder of manifests, repeatedly, as in a CI pipeline."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.labs import Lab

WEB = """
name = "web"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
env = { TABLE = "@{table}" }
"""
CLOCK = """
name = "clock"

[workload.clock]
image = "REGISTRY/web:1"
"""
FLEET = """
fleet = "NAME"
set = "shops"

[node.n1]
labels = { table = "1" }

[node.n2]
labels = { table = "2" }
"""


@pytest.fixture(scope="module")
def lab(lab_pool) -> Iterator[Lab]:
    """Two devices without a label."""
    with lab_pool.lease(__file__, nodes=2) as lab:
        yield lab


@pytest.fixture(scope="module")
def folder(lab: Lab) -> Path:
    """The folder of manifests, as checked out from git."""
    path = lab.folder / "shops"
    path.mkdir()
    for name, text in (("web", WEB), ("clock", CLOCK), ("fleet", FLEET)):
        content = text.replace("REGISTRY", lab.registry).replace("NAME", lab.name)
        (path / f"{name}.toml").write_text(content)
    return path


def versions(lab: Lab) -> dict[str, int]:
    """Return the revision of each deployment on the hub."""
    return {row["name"]: row["version"] for row in lab.rows("get", "deployments")}


def test_applies_labels_and_manifests_and_is_idempotent(lab: Lab, folder: Path) -> None:
    lab.edgectl("apply", str(folder), "--yes", "--exit-code", code=2)
    assert versions(lab) == {"clock": 1, "web": 1}
    for node, table in (("n1", "1"), ("n2", "2")):
        inside = f"podman exec tutti-web_web_{node}_r1 sh -c 'echo $TABLE'"
        assert lab.run(node, inside) == table
    for command in ("apply", "plan", "diff"):
        lab.edgectl(command, str(folder), "--exit-code", code=0)
    assert versions(lab) == {"clock": 1, "web": 1}


def test_exported_manifests_match_the_running_deployments(lab: Lab, folder: Path) -> None:
    into = lab.folder / "shown"
    for name in ("web", "clock"):
        lab.edgectl("show", name, "--into", str(into))
    lab.edgectl("plan", str(into), "--exit-code", code=0)
    assert "it already exists" in lab.edgectl("show", "web", "--into", str(into), code=1).stderr


def test_invalid_manifest_blocks_the_whole_apply(lab: Lab, folder: Path) -> None:
    """All invalid files are reported at once."""
    web = folder / "web.toml"
    before = web.read_text()
    web.write_text(before.replace("env =", "init = false\nenv ="))
    for name in ("a", "b"):
        (folder / f"{name}.toml").write_text("name = 1\n")
    output = lab.edgectl("apply", str(folder), "--yes", code=1).stderr
    assert "a.toml:1" in output
    assert "b.toml:1" in output
    (folder / "a.toml").unlink()
    (folder / "b.toml").write_text(web.read_text())
    assert "'web' is already" in lab.edgectl("apply", str(folder), code=1).stderr
    (folder / "b.toml").unlink()
    assert versions(lab) == {"clock": 1, "web": 1}
    web.write_text(before)


def test_prune_deletes_removed_manifests_after_confirmation(lab: Lab, folder: Path) -> None:
    """Other deployments stay, and an empty folder deletes nothing."""
    lab.edgectl("deploy", lab.manifest("own", CLOCK.replace('"clock"', '"own"')))
    clock = folder / "clock.toml"
    kept = clock.read_text()
    clock.unlink()
    lab.edgectl("apply", str(folder), "--yes")
    output = lab.edgectl("apply", str(folder), "--prune", code=1).stderr
    assert "cannot delete clock: confirm with --yes" in output
    assert versions(lab).keys() == {"clock", "own", "web"}
    (folder / "clock.yaml").write_text("- clock: {image: a.b/c}")
    output = lab.edgectl("apply", str(folder), "--yes", "--prune", code=1).stderr
    assert "cannot delete clock: clock.yaml exists" in output
    (folder / "clock.yaml").unlink()
    lab.edgectl("apply", str(folder), "--yes", "--prune")
    assert versions(lab).keys() == {"own", "web"}
    clock.write_text(kept)
    (lab.folder / "empty").mkdir()
    output = lab.edgectl("apply", str(lab.folder / "empty"), "--prune", code=1).stderr
    assert "no manifest in it" in output
    assert versions(lab).keys() == {"own", "web"}


def test_rejects_a_folder_for_another_fleet(lab: Lab, folder: Path) -> None:
    fleet = folder / "fleet.toml"
    fleet.write_text(fleet.read_text().replace(lab.name, "elsewhere"))
    output = lab.edgectl("apply", str(folder), "--yes", "--prune", code=1).stderr
    assert "it is for 'elsewhere'" in output
    output = lab.edgectl("deploy", str(folder / "web.toml"), code=1).stderr
    assert "it is for 'elsewhere'" in output


def test_wrong_folder_cannot_prune_or_replace_another_set(lab: Lab) -> None:
    """Neither a copied fleet.toml nor a shared deployment name is enough."""
    before, path = versions(lab), lab.folder / "wrong"
    path.mkdir()
    lab.manifest("wrong/fleet", 'set = "shops"')
    lab.manifest("wrong/a", CLOCK)
    output = lab.edgectl("apply", "wrong", "--yes", "--prune", code=1).stderr
    assert "cannot prune every deployment of set 'shops'" in output
    lab.manifest("wrong/fleet", 'set = "tests"')
    lab.manifest("wrong/a", WEB)
    output = lab.edgectl("apply", "wrong", "--yes", code=1).stderr
    assert "web belongs to set 'shops'" in output
    assert versions(lab) == before
    lab.edgectl("apply", "wrong", "--adopt")
    assert versions(lab)["web"] == before["web"] + 1


STRICT = """
name = "NAME"

[workload.w]
image = "REGISTRY/web:1"
failover = "strict"
"""


def test_two_strict_manifests_share_one_voter_list(lab: Lab) -> None:
    path = lab.folder / "strict"
    path.mkdir()
    for name in ("one", "two"):
        content = STRICT.replace("REGISTRY", lab.registry).replace("NAME", name)
        (path / f"{name}.toml").write_text(content)
    lab.edgectl("apply", str(path), "--yes")
    assert {"one", "two"} <= versions(lab).keys()


def test_fleet_file_sets_the_voters(lab: Lab) -> None:
    """Two changes need two versions; the second is signed once devices have the first."""
    lab.manifest("strict/fleet", '[site.lab]\nvoters = ["n9"]')
    assert "cannot make 'n9' a" in lab.edgectl("apply", "strict", code=1).stderr
    for voter, before, version in (("n1", "n1, n2", 2), ("n2", "n1", 4)):
        lab.manifest("strict/fleet", f'[site.lab]\nvoters = ["{voter}"]')
        output = lab.edgectl("diff", "strict", "--exit-code", code=2).stdout
        assert f"site/lab: voters {before} → {voter}" in output
        lab.edgectl("apply", "strict", "--exit-code", code=2)
        now = lab.rows("site", "voters", "lab")
        assert (now["voters"], now["version"]) == ([voter], version)
    lab.edgectl("plan", "strict", "--exit-code", code=0)


def test_rejects_files_outside_the_manifest_folder(lab: Lab) -> None:
    """Anyone who can write to the folder could otherwise obtain the operator's keys."""
    (lab.folder / "secret").write_text("key")
    path = lab.folder / "takes"
    path.mkdir()
    (path / "link").symlink_to(lab.folder / "secret")
    for name in ("../secret", str(lab.folder / "secret"), "link"):
        text = CLOCK + f'files = {{ "/a/b" = "{name}" }}\n'
        (path / "clock.toml").write_text(text.replace("REGISTRY", lab.registry))
        output = lab.edgectl("apply", str(path), "--yes", code=1).stderr
        assert "not in the folder of the manifest" in output
