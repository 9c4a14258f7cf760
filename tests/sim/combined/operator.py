"""Runs commands, and checks the effect of each one that reports success."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from copy import deepcopy
from pathlib import Path

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.model.control_labels import drain_leaves_data
from edge.names import deployment_of
from edge.rollout.waves import lot
from edge.tools.ctl.deploy.previews.separations.refusal import LEAVE_DATA_ADVICE
from edge.tools.ctl.output import toml
from tests.sim.combined import effects, manifests, site_exceptions
from tests.sim.combined.convergence import Cause, Gap
from tests.sim.combined.edgectl import Process
from tests.sim.combined.facts import Facts, content
from tests.sim.combined.failures import Allowance, Rule
from tests.sim.combined.manifests import Table
from tests.sim.combined.script import Command

type EffectCheck = Callable[[Process], Iterable[str]]
TIMEOUT = "--timeout 60s"
POSTPONING_ADVICE = ("Finish the rename first", "To keep both, first run", "has a copy of volume")


def deploy_command(table: Table) -> Command:
    return Command(line=f"deploy {table['name']}.toml --yes {TIMEOUT}", manifest=table)


class Operator:
    def __init__(self, facts: Facts) -> None:
        self.processes: list[Process] = []
        self.violations: list[str] = []
        self.rescues: Counter[str] = Counter()
        """How often the fleet needed each remedy."""
        self.manifests: dict[str, Table] = {}
        self._facts = facts

    @property
    def is_waiting(self) -> bool:
        return any(each.exit_code is None for each in self.processes)

    def execute(self, command: Command) -> None:
        """Start a command, without waiting for its end.

        The scenarios test the devices through every edit, so an edit that leaves data is repeated
        with ``--leave-data``.
        """
        facts = self._facts
        earlier_manifests = dict(self.manifests)
        self._write_files(command)
        earlier_values = deepcopy(facts.secret_values)
        check = self._prepare_check(command)

        def on_exit(process: Process) -> None:
            if process.exit_code == 0:
                success = f"{Rule.FALSE_SUCCESS}: `{command.line}` at {facts.now:.1f} s"
                self.violations += [f"{success}: {each}" for each in check(process)]

        facts.simulation.log("command", "ctl", command.line)
        process = Process(facts.simulation, command.line, on_exit)
        self.processes.append(process)
        process.start()
        process.resume()
        if command.line.startswith("rollout hold") and "--leave-data" in command.line:
            sites = {each.site for each in process.documents if isinstance(each, SiteStop)}
            left = (name for name, each in facts.devices.items() if each.site in sites)
            facts.simulation.injector.data_monitor.on_data_left(left)
        if process.exit_code and not process.documents:  # a refused command sets no secret
            facts.secret_values = earlier_values
            is_postponed = any(each in process.error for each in POSTPONING_ADVICE)
            if is_postponed or site_exceptions.is_refused_for_a_site(process):
                self.manifests.update(earlier_manifests)  # the operator takes the advice
            elif LEAVE_DATA_ADVICE in process.error:
                self.processes.remove(process)
                self.execute(replace(command, line=f"{command.line} --leave-data"))

    def continue_rollouts(self) -> None:
        """Resume the rollouts that this operator has paused, and promote those that need it."""
        for name, newest in self._facts.newest.items():
            actions = self._facts.controls[name, newest.version]
            if not newest.fallback or "abort" in actions:
                continue
            if actions[-1:] == ["pause"]:
                self.execute(Command(line=f"rollout resume {name}"))
            elif newest.rollout and "promote" not in actions and self._needs_promotion(newest):
                if newest.rollout.strategy != "blue-green":
                    self.rescues["rollout promote"] += 1
                self.execute(Command(line=f"rollout promote {name}"))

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

    def rescue(self, line: str) -> None:
        self.rescues[" ".join(line.split()[:2])] += 1
        self.execute(Command(line=line))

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
            self.rescue(line)

    def uncordon_devices(self) -> None:
        facts = self._facts
        for name, device in facts.devices.items():
            if device.scheduling != "active" and name not in facts.lost:
                self.execute(Command(line=f"node uncordon {name}"))

    def correct(self, names: Iterable[str]) -> None:
        """Deploy again, without the obstacles that the operator has put into the manifests."""
        for name in names:
            self.rescues["corrected deploy"] += 1
            table = manifests.without_obstacles(self.manifests[name])
            for workload in table["workload"].values():
                if self._is_unused_label(workload.get("every", "")):
                    workload["every"] = "*"
            self.execute(deploy_command(table))

    def _is_unused_label(self, selector: str) -> bool:
        key, is_label, value = selector.partition("=")
        facts = self._facts
        devices = (each for name, each in facts.devices.items() if name not in facts.lost)
        return bool(is_label) and all(each.labels.get(key) != value for each in devices)

    def _write_files(self, command: Command) -> None:
        for path, text in (command.files or {}).items():
            Path(path).parent.mkdir(exist_ok=True)
            Path(path).write_text(text)
        if table := command.manifest:
            self.manifests[table["name"]] = table
            text = toml.format_manifest(table)
            Path(f"{table['name']}.toml").write_text(text)
            for section in text.split("\n\n"):
                self._facts.simulation.log("manifest", "ctl", section.strip().replace("\n", "; "))

    def _prepare_check(self, command: Command) -> EffectCheck:  # noqa: PLR0911 - one for each verb
        facts = self._facts
        if site_exceptions.is_site_command(command.line):
            return site_exceptions.prepare_check(facts, command.line)
        match command.line.split():
            case ["scale" | "stop" | "start", *_]:
                return site_exceptions.prepare_fleet_check(facts, command.line)
            case ["deploy", name, *_] | ["rollout", "undo", name, *_]:
                return self._revision_check(command, name.removesuffix(".toml"))
            case ["delete", name, *_]:
                return lambda process: effects.check_removed(facts, name, set(), process.began_at)
            case ["secret", "set" | "generate", name, *options]:
                return self._secret_check(command, name, options)
            case ["node", "drain", *arguments]:
                return self._drain_check(arguments)
            case ["move", slot, "--to", target, *_]:
                return self._move_check(slot, target)
        return lambda _: ()

    def _revision_check(self, command: Command, name: str) -> EffectCheck:
        """Check a command that signs a revision of a deployment."""
        facts = self._facts
        before = facts.newest.get(deployment_of(name))

        def check(process: Process) -> Iterator[str]:
            revision = next((e for e in process.documents if isinstance(e, Deployment)), before)
            if revision is None or not self._is_requested(command, before, revision):
                yield "the signed revision is not the requested one"
                return
            yield from effects.check_deployed(facts, revision, process)
            yield from effects.check_switched(facts, revision)

        return check

    def _is_requested(self, command: Command, before: Deployment, signed: Deployment) -> bool:
        facts = self._facts
        match command.line.split():
            case ["rollout", "undo", name, option, number, *_]:
                earlier = [each for each in facts.history(name) if each.version <= signed.version]
                if option == "--to":
                    earlier = [facts.revisions[name, int(number)]]
                elif signed is not before:
                    earlier.pop()
                contents = [list(map(content, each.workloads)) for each in earlier]
                return list(map(content, signed.workloads)) in contents
        return manifests.matches_manifest(command.manifest, signed)

    def _secret_check(self, command: Command, secret: str, options: list[str]) -> EffectCheck:
        """Check `secret set` or `generate`. A file in a folder is named after its target."""
        facts = self._facts
        targets = {"--node": facts.devices, "--site": facts.simulation.scenario.sites}

        def value_name(target: str) -> str:
            return f"{secret}{'@' if target in facts.devices else '~'}{target}"

        indexes = {}
        for path, text in (command.files or {}).items():
            name = value_name(Path(path).name) if "/" in path else secret
            indexes[name] = len(facts.secret_values[name])
            facts.secret_values[name].append(text.encode())

        def check(process: Process) -> Iterator[str]:
            for name, index in indexes.items():
                yield from effects.check_rotated(facts, name, index, process.began_at)
            for target in sorted({*targets.get(options[0], ())} - facts.revoked):
                if {target, "*"} & {*options} and not facts.secrets[value_name(target)]:
                    yield f"{value_name(target)} has no value"

        return check

    def _drain_check(self, arguments: list[str]) -> EffectCheck:
        facts = self._facts
        (device,) = facts.devices.keys() & arguments
        facts.move_asked_at[device] = facts.now
        sources = [each for each in effects.sole_services(facts) if each.node == device]

        def check(process: Process) -> Iterator[str]:
            if "--wait" in arguments:
                yield from effects.check_drained(facts, device, process.began_at)
                # The hub cannot know of a takeover by a device that has been away ever since.
                is_warned = f"warning: {device} is offline" in process.output
                for source in sources:
                    problems = list(effects.check_handed_over(facts, [source], process.output))
                    is_unknown = is_warned and facts.is_unreported(source)
                    if problems and not facts.is_excused({Allowance.STALE_REPORT: is_unknown}):
                        yield from problems

        return check

    def _move_check(self, slot: str, target: str) -> EffectCheck:
        facts = self._facts
        facts.move_asked_at[deployment_of(slot)] = facts.now
        sources = [e for e in effects.sole_services(facts) if e.slot == slot and e.node != target]
        leaves_data = any(drain_leaves_data(facts.devices[each.node].labels) for each in sources)

        def check(process: Process) -> Iterator[str]:
            yield from effects.check_moved(facts, slot, target, process.began_at)
            problems = list(effects.check_handed_over(facts, sources, process.output))
            devices = {target, *(each.node for each in sources)}
            is_disturbed = devices <= facts.disturbed_since(process.began_at)
            excuses = {
                Allowance.DATA_LEFT: leaves_data and "already on" in process.output,
                # A move that signs nothing repeats the last reports.
                Allowance.STALE_REPORT: is_disturbed and not process.documents,
            }
            if problems and not facts.is_excused(excuses):
                yield from problems

        return check
