import pytest

from hub.api import packages

NAME = "tutti-node_1.0~rc1_arm64.deb"


@pytest.fixture
def folders(tmp_path):
    """Return the folder of the hub's owner and that of its release."""
    own, installed = tmp_path / "own", tmp_path / "installed"
    for folder in (own, installed):
        folder.mkdir()
        (folder / NAME).write_text(folder.name)
    (own / "hub.key").write_text("secret")
    return own, installed


def test_the_owner_s_package_comes_first(folders):
    """Who put it there meant it."""
    found = packages.find(NAME, folders)
    assert found is not None
    assert found.read_text() == "own"
    assert packages.list_packages(folders) == (NAME,)


@pytest.mark.parametrize(
    "name", ["hub.key", "../hub.key", f"../own/{NAME}", f"{NAME}\n", "", "x" * 5000]
)
def test_nothing_else_is_handed_out(folders, name):
    """Beside the folder are the keys of the hub."""
    assert packages.find(name, folders) is None


def test_a_hub_without_packages_has_none(tmp_path):
    """One that was installed from a wheel."""
    assert packages.list_packages([tmp_path / "nowhere"]) == ()
    assert packages.find(NAME, [tmp_path / "nowhere"]) is None
