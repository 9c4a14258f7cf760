"""Contexts: one is current, and taking one away brings the one before back."""

import stat

import pytest

from edge.ctl.home import contexts
from edge.ctl.home.contexts import Context
from edge.ctl.output.exits import CommandExit
from edge.errors import ConfigError, EdgeError, ManifestError, StoreError

SHOP = Context(fleet="shop", anchor="sha256:" + "a" * 64)


def a_home(path, *names):
    """Return a home with these contexts, the last one current."""
    for name in names:
        contexts.create_context(name, SHOP, path)
        contexts.use(name, path)
    return path


def test_the_environment_chooses_the_home(monkeypatch, tmp_path):
    """EDGE_HOME goes before XDG_CONFIG_HOME."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    assert contexts.home_folder() == tmp_path / "config" / "tutti"
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    assert contexts.home_folder() == tmp_path


def test_without_a_context_the_first_step_is_told(tmp_path):
    """A new user is not left alone with an error."""
    with pytest.raises(ConfigError, match="fleet init"):
        contexts.get(home=tmp_path)


def test_the_current_context_is_found_without_a_name(tmp_path):
    """Plain `edgectl` talks to it."""
    assert contexts.get(home=a_home(tmp_path, "shop")) == ("shop", SHOP)


def test_an_unknown_context_is_not_found(tmp_path):
    """It ends with 3 and names those there are."""
    with pytest.raises(CommandExit, match="available: shop") as caught:
        contexts.get("farm", a_home(tmp_path, "shop"))
    assert caught.value.code == 3


def test_removing_the_current_context_brings_the_one_before_back(tmp_path):
    """A lab that goes down leaves the operator with the fleet it came from."""
    path = a_home(tmp_path, "shop", "lab")
    contexts.remove("lab", path)
    assert contexts.get(home=path)[0] == "shop"
    assert not contexts.context_folder("lab", path).exists()


def test_removing_another_context_leaves_the_current_one(tmp_path):
    """Only what is current has a successor."""
    path = a_home(tmp_path, "shop", "lab")
    contexts.remove("shop", path)
    assert contexts.get(home=path)[0] == "lab"


def test_removing_both_leaves_none_current(tmp_path):
    """The one before may be gone as well; then a choice is asked for."""
    path = a_home(tmp_path, "farm", "shop", "lab")
    contexts.remove("shop", path)
    contexts.remove("lab", path)
    with pytest.raises(ConfigError, match="context use"):
        contexts.get(home=path)


def test_removing_twice_is_fine(tmp_path):
    """`edgectl lab down` runs again after a crash."""
    path = a_home(tmp_path, "shop")
    contexts.remove("lab", path)
    assert contexts.get(home=path)[0] == "shop"


def test_using_the_current_context_again_keeps_the_one_before(tmp_path):
    """A second `lab up` must not forget what it took the place of."""
    path = a_home(tmp_path, "shop", "lab")
    contexts.use("lab", path)
    contexts.remove("lab", path)
    assert contexts.get(home=path)[0] == "shop"


def test_a_taken_name_is_refused(tmp_path):
    """Nobody's keys are written over."""
    with pytest.raises(ConfigError, match="already exists"):
        contexts.create_context("shop", SHOP, a_home(tmp_path, "shop"))


def test_a_name_that_is_a_path_is_refused(tmp_path):
    """Removing ../.. would be a long afternoon."""
    with pytest.raises(ConfigError, match="cannot name a context"):
        contexts.create_context("../shop", SHOP, tmp_path)


def test_a_folder_made_elsewhere_is_moved_in_whole(tmp_path):
    """`fleet init` prepares everything first."""
    ready = tmp_path / ".new"
    ready.mkdir()
    (ready / "root.key").write_text("x")
    contexts.install_context("shop", SHOP, ready, tmp_path)
    assert (contexts.context_folder("shop", tmp_path) / "root.key").exists()
    assert not ready.exists()


def test_a_folder_is_not_moved_over_another(tmp_path):
    """A context whose entry was lost still has its keys."""
    contexts.context_folder("shop", tmp_path).mkdir(parents=True)
    ready = tmp_path / ".new"
    ready.mkdir()
    with pytest.raises(ConfigError, match="already exists"):
        contexts.install_context("shop", SHOP, ready, tmp_path)


def test_a_damaged_file_is_said_to_be(tmp_path):
    """Guessing would make another fleet current."""
    path = a_home(tmp_path, "shop")
    (path / contexts.CONTEXTS_FILE).write_text("{")
    with pytest.raises(StoreError, match="cannot read"):
        contexts.load(path)


def test_nobody_else_reads_it(tmp_path):
    """The folder holds keys."""
    path = a_home(tmp_path / "new", "shop")
    assert stat.S_IMODE(path.stat().st_mode) == 0o700
    assert stat.S_IMODE((path / contexts.CONTEXTS_FILE).stat().st_mode) == 0o600


def test_a_text_is_read_without_its_mark(tmp_path):
    """Editors of Windows put three bytes first."""
    path = tmp_path / "a.toml"
    path.write_bytes(b"\xef\xbb\xbfname = 'a'\n")
    assert contexts.read_text(path, 100) == "name = 'a'\n"


def test_a_missing_file_is_named(tmp_path):
    """With exit code 3, as everything that is not found."""
    with pytest.raises(EdgeError, match=r"cannot read .*no\.toml: there is no such"):
        contexts.read_text(tmp_path / "no.toml", 100)


def test_a_file_that_is_no_text_is_the_asker_s_error(tmp_path):
    """A manifest's fault is another one than a setting's."""
    path = tmp_path / "a.toml"
    path.write_bytes(b"name\n\xff")
    with pytest.raises(ConfigError, match="it is not UTF-8 text"):
        contexts.read_text(path, 100)
    with pytest.raises(ManifestError, match="it is not UTF-8 text"):
        contexts.read_text(path, 100, ManifestError)


def test_a_file_that_is_too_large_is_not_read(tmp_path):
    """Nothing is read without a limit."""
    path = tmp_path / "a.toml"
    path.write_text("#" * 101)
    with pytest.raises(EdgeError):
        contexts.read_text(path, 100)


def test_a_variable_chooses_for_one_shell(tmp_path, monkeypatch):
    """Before what is current; what a command names comes first."""
    path = a_home(tmp_path, "shop", "lab")
    monkeypatch.setenv("EDGE_CONTEXT", "shop")
    assert contexts.get(home=path)[0] == "shop"
    assert contexts.get("lab", path)[0] == "lab"
    monkeypatch.setenv("EDGE_CONTEXT", "farm")
    with pytest.raises(CommandExit, match="'farm' of EDGE_CONTEXT; available: lab, shop"):
        contexts.get(home=path)
