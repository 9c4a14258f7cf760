"""An operator of applications that run at every site."""

from pathlib import Path

from tests.sim.combined.facts import value_name
from tests.sim.combined.manifests import Table
from tests.sim.combined.operator import TIMEOUT
from tests.sim.combined.random_operator import RandomOperator
from tests.sim.combined.scenario import CombinedRun
from tests.sim.combined.script import Command
from tests.sim.combined.site_manifests import SPLIT_SECRETS, SiteManifestGenerator


class SiteOperator(RandomOperator):
    """Also scales at each site, and sets and generates secrets for sites and devices."""

    def __init__(self, run: CombinedRun) -> None:
        super().__init__(run)
        self._generator = SiteManifestGenerator(self._rng, list(run.facts.devices.values()))

    def deploy_twice(self) -> None:
        """Start a rollout at one site, and supersede it with one that starts at another."""
        facts = self._facts
        sites = sorted({facts.devices[each.node].site for each in facts.runs("shop")})
        if not sites:
            return
        self._rng.shuffle(sites)
        original = self._manifests["shop"]
        first = self._generator.edit_in_site_waves(original, sites[0])
        self._deploy("edit", first)
        facts.simulation.run(facts.now + self._rng.uniform(3.0, 18.0))
        second = self._generator.edit_in_site_waves(self._rng.choice([original, first]), sites[-1])
        self._deploy("edit", second)

    def _deploy(self, feature: str, table: Table) -> None:
        for secret in table.get("secret", ()):
            self._provide_values(table["name"], secret)
        super()._deploy(feature, table)

    def _provide_values(self, name: str, secret: str) -> None:
        """Set or generate the missing values. Sometimes one site or device is forgotten."""
        names = self._value_names(name, secret)
        unset = [target for target, each in names.items() if not self._facts.secrets[each]]
        if unset and self._rng.random() < 0.15:
            unset.remove(self._rng.choice(unset))
        if unset:
            self._rng.choice([self._generate, self._set_values])(name, secret, unset)

    def _rotate_secret(self, name: str) -> None:
        used = {secret for each in self._facts.newest[name].workloads for secret in each.secrets}
        secret = self._rng.choice(sorted(used))
        if secret not in SPLIT_SECRETS:
            super()._rotate_secret(name)
        elif self._rng.random() < 0.25:
            self._generate(name, secret, ["*"])
        else:
            targets = list(self._value_names(name, secret))
            self._set_values(name, secret, self._rng.choice([targets, [self._rng.choice(targets)]]))

    def _value_names(self, name: str, secret: str) -> dict[str, str]:
        """Return the name of a secret's value for each site or device."""
        per = SPLIT_SECRETS[secret]
        return {
            each.site if per == "site" else each.name: value_name(f"{name}/{secret}", per, each)
            for each in self._facts.devices.values()
            if each.name not in self._facts.revoked
        }

    def _generate(self, name: str, secret: str, targets: list[str]) -> None:
        options = " ".join(f"--{SPLIT_SECRETS[secret]} {each}" for each in targets)
        self._run("secret-generate", f"secret generate {name}/{secret} {options} --yes")

    def _set_values(self, name: str, secret: str, targets: list[str]) -> None:
        names = self._value_names(name, secret)
        folder = Path(f"values-{len(self._combined.operator.processes)}")
        files = {}
        for target in targets:
            values = self._facts.secret_values[names[target]]
            files[str(folder / target)] = f"value {len(values)} of {names[target]}"
        source = f"--from-folder {folder}"
        if len(targets) == 1:
            source = f"--{SPLIT_SECRETS[secret]} {targets[0]} --from-file {folder / targets[0]}"
        line = f"secret set {name}/{secret} {source} --yes {TIMEOUT}"
        self._perform(Command(line=line, files=files), "secret-set-each")

    def _scale(self, name: str) -> None:
        newest = self._facts.newest[name]
        scalable = [e.name for e in newest.workloads if e.every == "site" and not e.replicate]
        if not scalable or newest.together or self._rng.random() < 0.3:
            super()._scale(name)
            return
        workload = self._rng.choice(scalable)
        count = self._rng.randint(1, 3)
        self._revise("site-scale", f"scale {name}/{workload} {count}")
