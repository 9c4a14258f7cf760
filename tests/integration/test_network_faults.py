"""Network programs that exit with 127: the device reports it, recovers, and rolls back."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.install import oci_hook
from node import status
from node.network.commands import SEARCH_PATH
from tests.support import lab_updater, labs, manual_node
from tests.support.labs import wait
from tests.support.manual_node import ManualNode

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
PROGRAMS = ("nft", "wg", "dnsmasq")
APP = """name = "app"
[workload.api]
image = "REGISTRY/web:1"
require = { role = "api" }
serves = [80]
[workload.caller]
image = "REGISTRY/web:1"
require = { role = "caller" }
"""
EVERYWHERE = APP.replace('"app"', '"all"').replace('require = { role = "api" }', 'every = "*"')


class BreakableNode(ManualNode):
    """A daemon in its own mount namespace, where each program fails while its flag exists."""

    def flag(self, program: str) -> Path:
        return self.lab.folder / f"{self.name}-{program}.broken"

    def words(self, verb: str) -> list[str]:
        if verb != "run":
            return super().words(verb)
        script = " && ".join([*map(self._wrap, PROGRAMS), 'exec "$@"'])
        unshare = ("unshare", "--mount", "--propagation", "slave")
        return [*unshare, "sh", "-c", script, "sh", *super().words(verb)]

    def _wrap(self, program: str) -> str:
        path, flag = shutil.which(program, path=SEARCH_PATH), self.flag(program)
        real, wrapper = flag.with_suffix(".real"), flag.with_suffix(".sh")
        if not real.exists():
            shutil.copy(path, real)
            command = f'exec -a tutti-{program} {real} "$@"'  # the daemon finds dnsmasq by its name
            wrapper.write_text(f"#!/bin/bash\n[ ! -e {flag} ] || exit 127\n{command}\n")
            wrapper.chmod(0o755)
        return f"mount --bind {wrapper} {path}"

    def faults(self) -> set[str]:
        problems = status.read(self.run).get("problems", ())
        return {each["kind"] for each in problems if not each.get("is_limitation")}

    def can_call(self) -> bool:
        command = "podman exec $(podman ps -q) timeout 5 wget -qO- http://api/ || true"
        return bool(self.lab.run(self.machine, command))


@pytest.fixture(scope="module")
def caller(tmp_path_factory) -> Iterator[BreakableNode]:
    """A device that has started with all programs broken, and calls a service on n2."""
    folder = tmp_path_factory.mktemp("faults")
    (folder / oci_hook.HOOK_FILE_NAME).touch()
    with labs.lab(folder, "--nodes", "2") as lab:
        token = lab.edgectl("token", "create", "--site", "lab", "--label", "role=caller")
        (join := folder / "join.toml").write_text(token.stdout)
        manual_node.end_daemon(lab, "n1")
        lab.edgectl("node", "revoke", "n1", "--yes")
        lab.edgectl("node", "label", "n2", "role=api")
        extra = {"EDGE_NODE_HOOKS": str(folder)}
        device = BreakableNode(lab=lab, machine="n1", name="a", join=join, extra=extra)
        for program in PROGRAMS:
            device.flag(program).touch()
        try:
            with lab_updater.run_updater(device):
                device.start()
                wait(device.is_ready, "the device to join")
                lab.edgectl("deploy", lab.manifest("app", APP), "--yes")
                yield device
        finally:
            device.end()


def test_each_fallback_is_a_problem_until_its_cause_ends(caller: BreakableNode):
    wait(lambda: caller.faults() == {"nftables", "podman-network"}, "the problems", every=3)
    for command in ("status", "doctor"):
        done = caller.lab.edgectl(command, code=None)
        assert done.returncode != 0
        assert "service names" in done.stdout + done.stderr
    caller.flag("nft").unlink()
    wait(lambda: caller.faults() == {"wireguard", "dns"}, "a new container", within=120, every=3)

    rule = "chain c { type filter hook input priority 0; udp dport 8446 drop; }"
    caller.lab.run("n2", f"nft 'table inet test {{ {rule}; }}'")
    caller.flag("wg").unlink()
    caller.flag("dnsmasq").unlink()
    wait(lambda: caller.faults() == {"tunnel-traffic"}, "the silent tunnel", within=120, every=3)
    caller.lab.run("n2", "nft delete table inet test")
    wait(lambda: not caller.faults(), "the end of the problems", every=3)
    assert caller.can_call()


def test_a_release_without_nftables_is_rolled_back(caller: BreakableNode, monkeypatch):
    start, starts = caller.start, []
    for program in PROGRAMS:
        caller.flag(program).unlink(missing_ok=True)

    def start_with_broken_nft_on_trial() -> None:
        caller.flag("nft").unlink(missing_ok=True)
        if not starts:
            caller.flag("nft").touch()
        starts.append(True)
        start()

    caller.end()
    caller.start()
    monkeypatch.setattr(caller, "start", start_with_broken_nft_on_trial)
    code = lab_updater.start_upgrade(caller.lab, "no-nft")
    assert not caller.events("upgraded")
    assert code != 0
    (reason,) = wait(lambda: caller.events("upgrade failed"), "the rollback", every=3)
    assert "127" in reason
    wait(caller.can_call, "the service", every=3)


def test_a_release_with_one_dead_tunnel_is_rolled_back(caller: BreakableNode, monkeypatch):
    lab = caller.lab
    start = caller.start
    starts = []

    def start_without_the_tunnel_to_n3_on_trial() -> None:
        starts.append(True)
        rule = (
            f"type filter hook input priority 0; ip saddr {lab.address('n3')} udp dport 8446 drop"
        )
        block = f"nft 'table inet test {{ chain c {{ {rule}; }}; }}'"
        lab.run("n1", block if len(starts) % 2 else "nft delete table inet test")
        start()

    for program in PROGRAMS:
        caller.flag(program).unlink(missing_ok=True)
    caller.end()
    caller.start()
    lab.lab("add")
    lab.edgectl("deploy", lab.manifest("all", EVERYWHERE), "--yes")
    monkeypatch.setattr(caller, "start", start_without_the_tunnel_to_n3_on_trial)
    assert lab_updater.start_upgrade(lab, "one-tunnel") != 0
    assert not caller.events("upgraded")
    wait(lambda: "n3" in "".join(caller.events("upgrade failed")), "the rollback", every=3)
