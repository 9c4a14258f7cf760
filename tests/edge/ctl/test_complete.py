"""What a shell completes, asked as the scripts of `edgectl completion` ask."""

import os
import subprocess
import sys

import msgspec
import pytest

from edge.ctl.home import contexts, trust_store
from edge.ctl.home.contexts import Context
from edge.ctl.home.trust_store import CompletionNames

SHOP = Context(fleet="shop", anchor="sha256:" + "a" * 64)
KNOWN = {
    "shop": CompletionNames(nodes=("till-1", "till-2"), deployments=("web",)),
    "farm": CompletionNames(nodes=("gate",), deployments=("pump", "probe")),
}


@pytest.fixture
def home(tmp_path):
    """A home with two fleets whose keys are locked and whose hubs are away."""
    for name, known in KNOWN.items():
        folder = contexts.create_context(name, SHOP, tmp_path)
        (folder / trust_store.NAMES_FILE).write_bytes(msgspec.json.encode(known))
    contexts.use("shop", tmp_path)
    return tmp_path


def edgectl(home, *words, **environment):
    """Run it as a shell does, and return what it prints."""
    done = subprocess.run(
        [sys.executable, "-m", "edge.ctl.main", *words],
        env={**os.environ, "EDGE_HOME": str(home), **environment},
        capture_output=True,
        check=True,
        text=True,
    )
    assert done.stderr == ""
    return done.stdout


@pytest.mark.parametrize(
    ("typed", "found"),
    [
        ("edgectl node cordon ", ["till-1", "till-2"]),
        ("edgectl node cordon till-1 t", ["till-1", "till-2"]),
        ("edgectl delete ", ["web"]),
        ("edgectl --context farm rollout undo p", ["probe", "pump"]),
        ("edgectl ps --context farm pu", ["pump"]),
        ("edgectl --context nowhere ps ", []),
        ("edgectl context use ", ["farm", "shop"]),
        ("edgectl compl", ["completion"]),
    ],
)
def test_names_are_completed_without_asking_anybody(home, typed, found):
    """Neither hub nor passphrase; what is not known is nothing, not an error."""
    words = typed.split(" ")
    said = edgectl(
        home, COMP_WORDS=typed, COMP_CWORD=str(len(words) - 1), _EDGECTL_COMPLETE="bash_complete"
    )
    assert said.split() == [f"plain,{name}" for name in found]


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_each_shell_gets_a_script_that_asks_edgectl(home, shell):
    """Bash reads it here; what it asks is the test above."""
    script = edgectl(home, "completion", shell)
    assert f"_EDGECTL_COMPLETE={shell}_complete" in script
    if shell == "bash":
        asked = f"{script}\ncomplete -p edgectl"
        done = subprocess.run(["bash", "-ec", asked], capture_output=True, check=True)
        assert b"_edgectl_completion edgectl" in done.stdout
