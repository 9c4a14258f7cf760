"""Further operators of a lab: people on their own machines, and a CI runner."""

import dataclasses
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.labs import Lab


def add_operator(admin: Lab, name: str, *limits: str) -> Lab:
    machine = dataclasses.replace(admin, folder=admin.folder / name)
    machine.folder.mkdir()
    shown = admin.rows("fleet", "show")
    hub = ("--hub", shown["hub"], "--root", shown["root"])
    machine.edgectl("context", "add", admin.name, "--fleet", shown["fleet"], *hub)
    shutil.copy(admin.folder / "home/contexts.json", machine.folder / "home")  # plain HTTP registry
    command = machine.edgectl("key", "make", "--name", name, "--no-passphrase").stdout
    admin.edgectl(*command.split()[1:], *limits)
    return machine


def set_secret(machine: Lab, value: str, code: int = 0) -> None:
    machine.edgectl("secret", "set", "shop/pw", "--from-file", "-", "--yes", given=value, code=code)


class Runner:
    """A CI runner, which has only its variables and an empty home folder for each command."""

    def __init__(self, lab, **variables):
        self.lab, self.variables = lab, variables

    def __call__(self, command, code=0, **variables):
        with tempfile.TemporaryDirectory(dir=self.lab.folder) as home:
            path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
            environment = {"HOME": home, "PATH": path, **self.variables, **variables}
            done = subprocess.run(
                ["sh", "-ec", command],
                env=environment,
                cwd=home,
                capture_output=True,
                text=True,
                check=False,
            )
        assert done.returncode == code, f"{command}\n{done.stderr}{self.lab.logs()}"
        return done
