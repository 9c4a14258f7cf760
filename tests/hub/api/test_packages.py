import pytest

from hub.api import packages

NAME = "tutti-node_1.0~rc1_arm64.deb"


@pytest.fixture
def folders(tmp_path):
    """The administrator's package folder and the bundled one."""
    own, installed = tmp_path / "own", tmp_path / "installed"
    for folder in (own, installed):
        folder.mkdir()
        (folder / NAME).write_text(folder.name)
    (own / "hub.key").write_text("secret")
    return own, installed


def test_the_administrators_package_takes_precedence(folders):
    path = packages.find_package_file(NAME, folders)
    assert path is not None
    assert path.read_text() == "own"
    assert packages.list_packages(folders) == (NAME,)


@pytest.mark.parametrize(
    "name", ["hub.key", "../hub.key", f"../own/{NAME}", f"{NAME}\n", "", "x" * 5000]
)
def test_serves_no_other_file(folders, name):
    """The hub's keys are next to the package folder."""
    assert packages.find_package_file(name, folders) is None


def test_a_missing_folder_has_no_packages(tmp_path):
    """A hub that was installed from a wheel has no package folder."""
    assert packages.list_packages([tmp_path / "nowhere"]) == ()
    assert packages.find_package_file(NAME, [tmp_path / "nowhere"]) is None
