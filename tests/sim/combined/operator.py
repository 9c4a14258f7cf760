"""An operator who runs random commands, often before the previous one has finished."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path

from edge.ctl.output import toml
from edge.documents import Deployment
from edge.names import deployment_of
from edge.rollout.waves import lot
from tests.sim.combined import effects
from tests.sim.combined.convergence import Cause, Gap
from tests.sim.combined.edgectl import Process
from tests.sim.combined.facts import Facts, content
from tests.sim.combined.manifests import ROLES, SECRET, ManifestGenerator, Table, matches_manifest

EffectCheck = Callable[[Process], Iterable[str]]
TIMEOUT = "--timeout 60s"


class RandomOperator:
    """Runs commands, and checks the effect of each one that reports success."""

    def __init__(self, facts: Facts) -> None:
        self.processes: list[Process] = []
        self.violations: list[str] = []
        self.features: set[str] = set()
        """The kinds of command from which the hub has accepted a document."""
        self._facts = facts
        self._rng = facts.simulation.kernel.seeded_rng("operator")
        self._generator = ManifestGenerator(self._rng, list(facts.simulation.scenario.sites))
        self._manifests: dict[str, Table] = {}

    @property
    def is_waiting(self) -> bool:
        return any(each.exit_code is None for each in self.processes)

    def create_deployment(self, name: str) -> None:
        self._deploy("", self._generator.create(name))

    def run_random_command(self) -> None:
        name = self._rng.choice(list(self._manifests))
        weights = {
            self._edit: 12,
            self._drain: 4,
            self._change_device: 2,
            self._move: 2,
            self._scale: 3,
            self._delete: 1,
        }
        newest = self._facts.newest.get(name)
        if newest is None:
            self._edit(name)
            return
        if newest.version > 1:
            weights[self._undo] = 3
        if newest.fallback and self.is_waiting:
            weights[self._control_rollout] = 8
        if any(each.secrets for each in newest.workloads):
            weights[self._rotate_secret] = 5
        if not all(each.replicas or each.every for each in newest.workloads):
            weights[self._start] = 15
        (command,) = self._rng.choices(list(weights), list(weights.values()))
        command(name)

    def continue_rollouts(self) -> None:
        """Resume the rollouts that this operator has paused, and promote those that need it."""
        for name, newest in self._facts.newest.items():
            actions = self._facts.controls[name, newest.version]
            if newest.rollout is None or not newest.fallback or "abort" in actions:
                continue
            if actions[-1:] == ["pause"]:
                self.resume_rollout(name)
            elif "promote" not in actions and self._needs_promotion(newest):
                self._run("", f"rollout promote {name}")

    def _needs_promotion(self, revision: Deployment) -> bool:
        """Return whether a rollout is blue-green, or has paused at an empty percentage wave."""
        assert revision.rollout is not None
        if revision.rollout.strategy == "blue-green":
            return True
        first = revision.rollout.waves[0]
        hosts = {each.node for each in self._facts.runs(revision.name) if each.is_running}
        if first.nodes or any(lot(revision.name, each) < first.share for each in hosts):
            return False
        pause = f"{revision.name} revision {revision.version} is paused: no device in wave 1 "
        has_paused = any(pause in str(each) for each in self._facts.simulation.trace.lines)
        return has_paused and len(revision.rollout.waves) > 1

    def resume_rollout(self, name: str) -> None:
        self._run("", f"rollout resume {name}")

    def retry(self, gaps: Iterable[Gap]) -> None:
        """Repeat what a fault has interrupted, as the manual advises."""
        lines = []
        for gap in gaps:
            newest = self._facts.newest[deployment_of(gap.subject)]
            if Cause.NO_SECRET in gap.causes:
                lines.append("secret sync --yes")
            if Cause.MOVE_INTERRUPTED in gap.causes:
                devices = self._facts.devices.values()
                lines += [f"node drain {e.name}" for e in devices if e.scheduling == "drained"]
            if gap.causes <= {Cause.ROLLOUT_HALTED, Cause.JOB_INTERRUPTED}:
                lines.append(f"rollout undo {newest.name} --to {newest.version} --yes {TIMEOUT}")
        for line in dict.fromkeys(lines):
            self._run("", line)

    def _run(self, feature: str, line: str, check: EffectCheck = lambda _: ()) -> None:
        def on_exit(process: Process) -> None:
            if process.exit_code == 0:
                success = f"false success: `{line}` at {self._facts.now:.1f} s"
                self.violations += [f"{success}: {each}" for each in check(process)]

        self._facts.simulation.log("command", "ctl", line)
        process = Process(self._facts.simulation, line, on_exit)
        self.processes.append(process)
        process.start()
        process.resume()
        if feature and process.documents:
            self.features.add(feature)

    def _revise(
        self, feature: str, line: str, name: str, is_requested: Callable[[Deployment], bool]
    ) -> None:
        """Run a command that signs a revision of a deployment or workload, and waits for it."""
        facts = self._facts
        before = facts.newest.get(deployment_of(name))

        def check(process: Process) -> Iterator[str]:
            revision = next((e for e in process.documents if isinstance(e, Deployment)), before)
            if revision is None or not is_requested(revision):
                yield "the signed revision is not the requested one"
                return
            if line.startswith(("stop", "scale")):
                kept = {slot for slot, _ in facts.slots(revision)}
                yield from effects.check_removed(facts, name, kept, process.began_at)
            if not line.startswith("stop"):
                yield from effects.check_deployed(facts, revision, process.began_at)

        self._run(feature, f"{line} --yes {TIMEOUT}", check)

    def _edit(self, name: str) -> None:
        self._deploy("edit", self._generator.edit(self._manifests[name]))

    def _deploy(self, feature: str, table: Table) -> None:
        name = table["name"]
        self._manifests[name] = table
        text = toml.format_manifest(table)
        Path(f"{name}.toml").write_text(text)
        for section in text.split("\n\n"):
            self._facts.simulation.log("manifest", "ctl", section.strip().replace("\n", "; "))
        workloads = table["workload"]
        needs_secret = any(SECRET in each.get("secrets", ()) for each in workloads.values())
        is_set = self._facts.secrets[f"{name}/{SECRET}"]
        if needs_secret and not is_set and self._rng.random() < 0.9:
            self._set_secret(name, feature="")
        self._revise(feature, f"deploy {name}.toml", name, partial(matches_manifest, table))

    def _undo(self, name: str) -> None:
        earlier = [each for each in self._facts.revisions.values() if each.name == name]
        line = f"rollout undo {name}"
        if self._rng.getrandbits(1):
            earlier = [self._rng.choice(earlier)]
            line += f" --to {earlier[0].version}"
        contents = [list(map(content, each.workloads)) for each in earlier]
        self._revise("undo", line, name, lambda new: list(map(content, new.workloads)) in contents)

    def _scale(self, name: str) -> None:
        workload = self._rng.choice(self._facts.newest[name].workloads)
        count = self._rng.randint(0, 3)
        target = f"{name}/{workload.name}"
        line = f"scale {target} {count}"
        if count == 0 or workload.every or workload.replicate:
            count = 0
            target = self._rng.choice([name, target])
            line = f"stop {target}"

        def is_requested(revision: Deployment) -> bool:
            scaled = revision.workloads_by_name.get(workload.name)  # a rollback may have removed it
            if count and scaled and scaled.every == "site":  # it was stopped
                return count == (scaled.replicas or 1)
            return count == sum(slot.startswith(target) for slot, _ in self._facts.slots(revision))

        self._revise("scale", line, target, is_requested)

    def _start(self, name: str) -> None:
        def is_requested(revision: Deployment) -> bool:
            return all(each.replicas or each.every for each in revision.workloads)

        self._revise("scale", f"start {name}", name, is_requested)

    def _delete(self, name: str) -> None:
        def check(process: Process) -> Iterator[str]:
            return effects.check_removed(self._facts, name, set(), process.began_at)

        self._run("delete", f"delete {name} --yes {TIMEOUT}", check)

    def _control_rollout(self, name: str) -> None:
        action = self._rng.choice(["pause", "resume", "promote", "abort"])
        self._run("rollout-control", f"rollout {action} {name}")

    def _rotate_secret(self, name: str) -> None:
        self._set_secret(name, feature="secret-set")

    def _set_secret(self, name: str, feature: str) -> None:
        values = self._facts.secret_values[f"{name}/{SECRET}"]
        index = len(values)
        values.append(b"value %d" % index)
        Path("secret").write_bytes(values[index])

        def check(process: Process) -> Iterator[str]:
            return effects.check_rotated(self._facts, f"{name}/{SECRET}", index, process.began_at)

        self._run(feature, f"secret set {name}/{SECRET} --from-file secret --yes {TIMEOUT}", check)

    def _drain(self, name: str) -> None:
        facts = self._facts
        in_use = [each.node for each in facts.runs(name) if each.is_running]
        device = self._rng.choice(in_use or list(facts.devices))
        rows = effects.mounted_rows(facts, device)

        def check(process: Process) -> Iterator[str]:
            yield from effects.check_drained(facts, device, process.began_at)
            yield from effects.check_data_followed(facts, rows, device)

        self._run("drain", f"node drain {device} --wait {TIMEOUT}", check)
        later = self._rng.choice(["", "uncordon", "uncordon", "drain --leave-data"])
        if later:
            delay = self._rng.uniform(0.0, self._rng.choice([2.0, 20.0]))
            facts.simulation.kernel.after(delay, lambda: self._run("", f"node {later} {device}"))

    def _change_device(self, _: str) -> None:
        device = self._rng.choice(list(self._facts.devices.values()))
        if device.scheduling != "active":
            self._run("cordon", f"node uncordon {device.name}")
        elif self._rng.getrandbits(1):
            self._run("cordon", f"node cordon {device.name}")
        else:
            role = next(each for each in ROLES if each != device.labels["role"])
            self._run("label", f"node label {device.name} role={role}")

    def _move(self, name: str) -> None:
        facts = self._facts
        services = [each for each in facts.runs(name) if each.is_running and not each.attempt]
        if not services:
            return
        run = self._rng.choice(services)
        target = self._rng.choice([each for each in facts.devices if each != run.node])
        rows = {run.slot: effects.mounted_rows(facts, run.node).get(run.slot, set())}

        def check(process: Process) -> Iterator[str]:
            yield from effects.check_moved(facts, run.slot, target, process.began_at)
            yield from effects.check_data_followed(facts, rows, run.node)

        self._run("move", f"move {run.slot} --to {target} {TIMEOUT}", check)
