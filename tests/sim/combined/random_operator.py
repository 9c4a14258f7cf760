"""An operator who draws commands, often before the previous one has finished."""

from tests.sim.combined.manifests import ROLES, SECRET, ManifestGenerator, Table
from tests.sim.combined.operator import TIMEOUT, deploy_command
from tests.sim.combined.scenario import CombinedRun
from tests.sim.combined.script import Command


class RandomOperator:
    def __init__(self, run: CombinedRun) -> None:
        self.ends_at = 0.0
        """When the last scheduled command starts."""
        self._combined = run
        self._facts = run.facts
        self._rng = run.simulation.kernel.seeded_rng("operator")
        self._generator = ManifestGenerator(self._rng, list(run.simulation.scenario.sites))
        self._manifests = run.operator.manifests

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
        if newest.fallback and self._combined.operator.is_waiting:
            weights[self._control_rollout] = 8
        if any(each.secrets for each in newest.workloads):
            weights[self._rotate_secret] = 5
        stops = self._facts.stops.current()
        is_stopped = any((e.stop.name, e.stop.site) == (name, "") for e in stops)
        if is_stopped or not all(each.replicas or each.every for each in newest.workloads):
            weights[self._start] = 15
        (command,) = self._rng.choices(list(weights), list(weights.values()))
        command(name)

    def _perform(self, command: Command, *features: str) -> None:
        """Run a command. Its features count if the hub accepts a document from it."""
        self._combined.perform(command)
        if self._combined.operator.processes[-1].documents:
            self._combined.features.update(filter(None, features))

    def _run(self, feature: str, line: str) -> None:
        self._perform(Command(line=line), feature)

    def _revise(self, feature: str, line: str) -> None:
        self._run(feature, f"{line} --yes {TIMEOUT}")

    def _edit(self, name: str) -> None:
        self._deploy("edit", self._generator.edit(self._manifests[name]))

    def _deploy(self, feature: str, table: Table) -> None:
        name = table["name"]
        workloads = table["workload"]
        needs_secret = any(SECRET in each.get("secrets", ()) for each in workloads.values())
        is_set = self._facts.secrets[f"{name}/{SECRET}"]
        if needs_secret and not is_set and self._rng.random() < 0.9:
            self._set_secret(name, feature="")
        self._perform(deploy_command(table), feature, "default-sites" if "sites" in table else "")

    def _undo(self, name: str) -> None:
        line = f"rollout undo {name}"
        if self._rng.getrandbits(1):
            line += f" --to {self._rng.choice(self._facts.history(name)).version}"
        self._revise("undo", line)

    def _scale(self, name: str) -> None:
        workload = self._rng.choice(self._facts.newest[name].workloads)
        count = self._rng.randint(0, 3)
        target = f"{name}/{workload.name}"
        line = f"scale {target} {count}"
        if count == 0 or workload.every or workload.replicate:
            line = f"stop {self._rng.choice([name, target])}"
        self._revise("scale", line)

    def _start(self, name: str) -> None:
        self._revise("scale", f"start {name}")

    def _delete(self, name: str) -> None:
        self._revise("delete", f"delete {name}")

    def _control_rollout(self, name: str) -> None:
        action = self._rng.choice(["pause", "resume", "promote", "abort"])
        self._run("rollout-control", f"rollout {action} {name}")

    def _rotate_secret(self, name: str) -> None:
        self._set_secret(name, feature="secret-set")

    def _set_secret(self, name: str, feature: str) -> None:
        values = self._facts.secret_values[f"{name}/{SECRET}"]
        line = f"secret set {name}/{SECRET} --from-file secret --yes {TIMEOUT}"
        self._perform(Command(line=line, files={"secret": f"value {len(values)}"}), feature)

    def _drain(self, name: str) -> None:
        facts = self._facts
        in_use = [each.node for each in facts.runs(name) if each.is_running]
        device = self._rng.choice(in_use or list(facts.devices))
        self._run("drain", f"node drain {device} --wait {TIMEOUT}")
        later = self._rng.choice(["", "uncordon", "uncordon", "drain --leave-data"])
        if later:
            delay = self._rng.uniform(0.0, self._rng.choice([2.0, 20.0]))
            self.ends_at = max(self.ends_at, facts.now + delay)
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
        self._run("move", f"move {run.slot} --to {target} {TIMEOUT}")
