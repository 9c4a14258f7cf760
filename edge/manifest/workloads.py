"""Parses and validates one ``[workload.NAME]`` table of a manifest.

Contradictions are errors and are never resolved silently. Examples: ``every`` with ``replicas`` or
failover, a lease without ``failover = "strict"``, published ports without a network namespace, two
health checks, or secrets in a system folder.
"""

import re
from typing import Any

import msgspec

from edge.manifest import (
    backups,
    builds,
    config_files,
    image_mounts,
    local_mounts,
    log_forwarding,
    mounts,
    references,
    sections,
    seeds,
)
from edge.manifest.declarations import WorkloadTable
from edge.manifest.drafts import UNRESOLVED_IMAGE, Draft
from edge.manifest.fields import TomlTable, toml_keys_of_struct
from edge.manifest.readers import RESERVED_ENV
from edge.manifest.workload_fields import WORKLOAD_FIELDS
from edge.model import Workload
from edge.names import FACT_PREFIX
lazy from edge.manifest import virtual_machines

# A valid key maps to "". A key known from other tools maps to a hint.
WORKLOAD_KEYS = {
    **toml_keys_of_struct(Workload),
    "qemu": "",
    "build": "",
    "via_hub": "",
    "name": "the workload's name is in its header, [workload.NAME]",
    "values": "write [values] at the top level, and @{KEY} in `env` or a file",
    "value_tables": "write [values] at the top level",
    "site_values": "write [values] at the top level",
    "held": "run `edgectl rollout hold` to keep a site on a revision",
    "image_mounts": 'write mounts = { "/path" = { image = "…" } }',
    "site_needs": "write `needs`",
    "secrets_per": 'write NAME = { per = "site" } under [secret]',
    "args": "write `command`",
    "cap_add": "write security = { capabilities = [ … ] }",
    "container_name": "containers are named automatically; see `hostname`",
    "configs": "write `files`",
    "count": "write `replicas`",
    "depends_on": "write `needs`",
    "env_file": "put the file's variables in `env`, and passwords in `secrets`",
    "environment": "write `env`",
    "expose": "write `serves`",
    "extra_hosts": "write `hosts`",
    "ingress": 'write publish = "site"',
    "gpus": 'list a CDI name such as "nvidia.com/gpu=all" in `devices`',
    "group_add": "write `groups`",
    "healthcheck": "write `health`",
    "links": "workloads of a deployment call each other by name; write `serves`",
    "logging": 'write log = { size = "…" }',
    "mem_limit": 'write resources = { memory = "…" }',
    "memory": 'write resources = { memory = "…" }',
    "cpus": "write resources = { cpus = … }",
    "network_mode": "write `network`",
    "platform": "each device pulls the image for its architecture; remove this key",
    "privileged": "list the privileges that the workload needs in `security` and `devices`",
    "stop_grace_period": "write `stop_after`",
    "pull_policy": "images are pinned by digest; remove this key",
    "restart": "replicas always restart when they exit; for a job write `run`",
    "scale": 'write replicas = { min = 1, max = 4, cpu = "70%" }',
    "schedule": 'write run = { at = "0 2 * * *" }',
    "working_dir": "write `working_folder`",
}


def read_workload(name: str, table: TomlTable, deployment: str) -> Draft:
    """Parse the table of workload ``name``; raise `ManifestError` if it is invalid."""
    table.check_keys(WORKLOAD_KEYS)
    image, disk = _images(table, builds.image_name(deployment, name))
    named = WorkloadTable(
        content=table.content, place=table.place, name=name, deployment=deployment
    )
    template = _with_boot_disk(table, _read_fields(named))
    mounts.check_run_folder(table, template)
    _check_secret_selectors(table, template)
    _check_secret_variables(table, template)
    _check_broker_credentials(table, template)
    draft = _make_draft(named, template, image, disk)
    image_mounts.check_mount_points(draft)
    log_forwarding.check_mount_point(table, draft)
    return draft


def _read_fields(table: WorkloadTable) -> Workload:
    values: dict[str, Any] = {}
    for key, field in WORKLOAD_FIELDS.items():
        if field.read:
            values[key] = field.read(table)
        elif field.parse and field.schema and field.schema.get("type") == "array":
            values[key] = table.read_list(key, field.parse)
        elif field.parse and key in table:
            values[key] = table.read(key, field.parse, None)
    return Workload(image=UNRESOLVED_IMAGE, **values)


def _make_draft(table: WorkloadTable, template: Workload, image: str, disk: str) -> Draft:
    """Return a `Draft` of a validated workload, with its image names, files and line numbers."""
    return Draft(
        image=image,
        disk=disk,
        template=_round_trip(table, template),
        files=config_files.read_files(table),
        mounts=local_mounts.read_mounts(table),
        image_mounts=image_mounts.read_drafts(table),
        seeds=seeds.read_seeds(table),
        build=builds.read_build(table),
        via_hub=builds.read_via_hub(table),
        backup=backups.read_draft(table),
        line=table.place.at("qemu" if disk else "build" if "build" in table else "image").line,
        has_default_failover="failover" not in table,
        image_health_keys=sections.read_image_health_keys(table),
        disk_line=table.place.at("disk").line,
        ports_line=table.place.at("ports").line,
        is_exposed=sections.EXPOSED_PORTS_KEYWORD in table.read_list("serves", lambda each: each),
    )


def _images(table: TomlTable, built_name: str) -> tuple[str, str]:
    """Return the workload's image name, and its VM boot disk image name ("" for a container)."""
    if "disk" in table:
        return virtual_machines.images(table)
    if "qemu" in table:
        raise table.error("qemu", "cannot use `qemu` without `disk`: it is for virtual machines")
    if "build" in table:
        return built_name, ""
    if "image" not in table:
        advice = 'write image = "…", or build = "." for a Dockerfile'
        raise table.place.error(f"cannot run a workload without an image: {advice}")
    table.read("image", references.reference, None)
    return str(table.content["image"]), ""


def _with_boot_disk(table: TomlTable, template: Workload) -> Workload:
    """If the workload has ``disk``, validate it as a VM and set a placeholder boot disk."""
    if "disk" not in table:
        return template
    virtual_machines.check_vm_settings(table, template)
    return msgspec.structs.replace(template, disk=UNRESOLVED_IMAGE)


def _check_secret_selectors(table: TomlTable, workload: Workload) -> None:
    """Raise if a device could obtain a secret by matching a label that it reports itself."""
    if not workload.all_secrets:
        return
    for key, labels in (("every", [workload.every]), ("require", workload.require)):
        for label in labels:
            if label.startswith(FACT_PREFIX):
                problem = "cannot select devices by a `fact.*` label for a workload with secrets"
                advice = "a device could forge that label; use a label you gave it"
                raise table.error(key, f"{problem}: {advice}")


def _check_secret_variables(table: TomlTable, workload: Workload) -> None:
    """Raise if a secret's variable is also set in ``env`` or by the device."""
    for name, target in workload.secrets.items():
        variable = target.removeprefix(mounts.SECRET_VARIABLE_PREFIX)
        if variable != target and variable in RESERVED_ENV | workload.env.keys():
            problem = f"cannot keep a secret in variable {variable}: it has another value already"
            place = table.place.at("secrets", name)
            raise place.error(f"{problem}; take it out of `env`, or rename it")


def _check_broker_credentials(table: TomlTable, workload: Workload) -> None:
    """Raise if a broker login names a secret or a file that the workload lacks."""
    for path, login in sections.mqtt_subscriptions(workload):
        if login.password_secret and login.password_secret not in workload.secrets:
            problem = "cannot find this name in the workload's `secrets`"
            advice = 'write the name of a secret, such as "mqtt", not the password itself, and add '
            advice += 'secrets = { mqtt = "/run/secrets/mqtt" }'
            raise table.place.at(*path, "password_secret").error(f"{problem}: {advice}")
        if login.ca_file and all(e.target != login.ca_file for e in config_files.read_files(table)):
            problem = f"cannot find {login.ca_file} in the workload's `files`"
            advice = f'add files = {{ "{login.ca_file}" = "ca.pem" }}'
            raise table.place.at(*path, "ca_file").error(f"{problem}: {advice}")


def _round_trip(table: TomlTable, template: Workload) -> Workload:
    """Encode and decode the workload, as hub and devices will; raise if invalid.

    This catches values that the checks above accept and the document schema does not.
    """
    try:
        body = msgspec.json.encode(template)
        return msgspec.json.decode(body, type=Workload)
    except msgspec.ValidationError as error:
        # msgspec ends its message with the path: " - at `$.ports[0].host`".
        problem, _, at = str(error).partition(" - at `$")
        place = table.place.at(*re.findall(r"[a-z_]+", at))
        if limit := re.fullmatch(r"Expected `(?:array|object)` of length <= (\d+)", problem):
            problem = f"at most {limit[1]} entries are allowed; remove some"
        raise place.error(f"cannot use this: {problem}") from error
