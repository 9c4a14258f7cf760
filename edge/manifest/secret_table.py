"""Parses ``[secret]``, which gives a secret one value for each site or device."""

from dataclasses import replace

from msgspec import structs

from edge.manifest import fields, scalars
from edge.manifest.declarations import NAME, Field, choice, map_of, table_of
from edge.manifest.drafts import Draft
from edge.manifest.fields import Place, TomlTable
from edge.model import SecretSplit, Workload
from edge.placement import slot_kinds
from edge.secrets import secret_files
from edge.util.text_utils import closest_match

PER_CHOICES: tuple[SecretSplit, ...] = ("site", "node")
_PER_FIELD = Field(choice(PER_CHOICES), "Whether each site or each device has its own value.")
SECRET_FIELD = Field(
    {**map_of(table_of({"per": _PER_FIELD}, required=("per",))), "propertyNames": NAME},
    "The secrets that have a value for each site or device.",
)
_KEYS = {
    "per": "",
    "value": "a manifest is not encrypted; run `edgectl secret set`",
    "file": "run `edgectl secret set`",
    "generate": "run `edgectl secret generate`",
}


def apply_secret_table(drafts: list[Draft], root: TomlTable) -> list[Draft]:
    """Return the workloads, each with the ``per`` of the secrets that it uses."""
    workloads = [draft.template for draft in drafts]
    declared: dict[str, SecretSplit] = {}
    for name, entry, place in root.read_entries("secret"):
        declared[name] = _read_per(entry, place)
        if problem := _usage_problem(name, declared[name], workloads):
            raise place.error(problem)
    return [_with_per(draft, declared) for draft in drafts]


def _read_per(entry: object, place: Place) -> SecretSplit:
    if not (entry and isinstance(entry, dict)):  # it may be a password, so it is not quoted
        raise place.error('cannot read this entry: write { per = "site" } or { per = "node" }')
    table = fields.checked_table(entry, place, _KEYS)
    return table.read("per", scalars.choice_parser(PER_CHOICES), PER_CHOICES[0])


def _usage_problem(name: str, per: str, workloads: list[Workload]) -> str:
    users = [each for each in workloads if name in each.all_secrets]
    if not users:
        similar = closest_match(name, sorted({e for each in workloads for e in each.all_secrets}))
        advice = f"did you mean {similar}?" if similar else "add it to a workload's `secrets`"
        return f"cannot declare a secret that no workload uses: {advice}"
    for workload in users:
        if name in workload.secrets and secret_files.is_seed_target(workload.secrets[name]):
            return "cannot use `per` for a file of a volume's seed: mount the secret as a file"
        backup = workload.backup
        if per == "node" and workload.leader and backup and backup.password_secret == name:
            problem = f'cannot use per = "node": all leaders of {workload.name} use one repository'
            return f'{problem}; write per = "site"'
        if per == "node" and not slot_kinds.is_per_device(workload):
            problem = f'cannot use per = "node": {workload.name} can move to another device'
            return f'{problem}; write per = "site", or give it every = "LABEL=VALUE"'
    return ""


def _with_per(draft: Draft, declared: dict[str, SecretSplit]) -> Draft:
    def used_by(workload: Workload) -> dict[str, SecretSplit]:
        return {name: declared[name] for name in sorted(workload.secrets) if name in declared}

    template = structs.replace(draft.template, secrets_per=used_by(draft.template))
    if template.backup and (helper := template.backup_helper):
        backup = structs.replace(template.backup, secrets_per=used_by(helper))
        template = structs.replace(template, backup=backup)
    return replace(draft, template=template)
