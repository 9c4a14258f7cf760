"""The JSON Schema of a manifest, for completion and hints in editors.

It describes keys, types and choices, and accepts every valid manifest. The parser checks more,
such as how settings combine. Draft 7 is used because TOML editors support it.
"""

from edge.manifest import rollout, secret_table, subtables
from edge.manifest.declarations import (
    BOOLEAN,
    DURATION,
    NAME,
    SCALAR,
    TEXT,
    TEXT_OR_INTEGER,
    Field,
    Schema,
    choice,
    list_of,
    map_of,
    table_of,
)
from edge.manifest.workload_fields import WORKLOAD_FIELDS
from edge.names import SITE_PATTERN_SPELLING

KEY_ORDER = """
image build deploy_keys deploy_key_uploads via_hub disk qemu command entrypoint env user groups
working_folder init stop_signal stop_after sysctls ulimits telemetry needs log resources security
health busy run hours replicas every require prefer sites failover rejoin lease takers network
ports publish serves aliases networks network_from internal calls accepts logs_from logs_to reach
load_balancing hostname hosts volumes replicate backup tmpfs shm_size devices files seeds mounts
permissions timezone reload secrets collect alerts stale_after
"""
"""The order in which editors list a workload's keys. Any other key comes after these."""


def manifest_schema() -> Schema:
    """Return the JSON Schema of a whole manifest."""
    keys = {
        "name": Field(NAME, "The name of the deployment."),
        "workload": Field(
            {**map_of(_workload()), "propertyNames": NAME, "minProperties": 1},
            "The workloads of the deployment, each in a [workload.NAME] table.",
        ),
        "sites": Field(WORKLOAD_FIELDS["sites"].schema, "The default `sites` of all workloads."),
        "together": Field(BOOLEAN, "Run all workloads on the same device. Default: false."),
        "secret": secret_table.SECRET_FIELD,
        "public": Field(
            list_of(TEXT), "The variables, files, values and settings that only look secret."
        ),
        "values": Field(_values(), "The texts of @{KEY} placeholders: defaults and overrides."),
        "unresolved": Field(
            list_of(TEXT), "What `edgectl import` left for you to decide. It prevents a deploy."
        ),
        "rollout": Field(
            _rollout(), "How a new revision replaces the old one. Default: all at once."
        ),
    }
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Tutti manifest",
        **table_of(keys, required=("name", "workload")),
    }


def _workload() -> Schema:
    table = table_of({key: WORKLOAD_FIELDS[key] for key in KEY_ORDER.split()} | WORKLOAD_FIELDS)
    sources = [{"required": [key]} for key in ("image", "build", "disk")]
    return {"description": "A container, job or virtual machine.", **table, "oneOf": sources}


def _values() -> Schema:
    overrides = {**map_of(map_of(SCALAR)), "propertyNames": NAME}
    keys = {
        "site": Field(
            overrides | {"propertyNames": {"pattern": f"^{SITE_PATTERN_SPELLING}$"}},
            'The values of sites, in [values.site.NAME] or [values.site."acme-*"].',
        ),
        "node": Field(overrides, "The values of single devices, in [values.node.NAME]."),
    }
    return table_of(keys) | map_of(SCALAR)


def _rollout() -> Schema:
    spread = Field(subtables.SITE_DURATION, "The maximum delay that each device adds to `opens`.")
    window = table_of({**subtables.HOURS, "spread": spread}, required=("opens", "lasts"))
    keys = {
        "strategy": Field(choice(rollout.STRATEGIES), 'The rollout strategy. Default: "rolling".'),
        "waves": Field(
            list_of(TEXT_OR_INTEGER), 'Devices to update in turn: ["1", "site=lab", "100%"].'
        ),
        "waves_by": Field(choice(rollout.WAVES_BY_CHOICES), "Whether waves are devices or sites."),
        "max_unavailable": Field(
            TEXT_OR_INTEGER, 'How many replicas can be down at once: 1 or "25%".'
        ),
        "group_by": Field(choice(["site"]), "Update at most one device in each site at a time."),
        "healthy_for": Field(DURATION, 'The bake time on each device. Default: "10s".'),
        "progress_deadline": Field(DURATION, 'The time allowed for each device. Default: "10m".'),
        "on_failure": Field(choice(rollout.ON_FAILURE_CHOICES), "What happens if a device fails."),
        "fail_on": Field(list_of(TEXT), 'The alert rules that fail a revision: "WORKLOAD/RULE".'),
        "order": Field(choice(rollout.ORDER_CHOICES), "Whether the new container starts first."),
        "keep_for": Field(DURATION, 'How long blue-green keeps the old replicas. Default: "10m".'),
        "window": Field(window, "The times at which updates can start. Default: always."),
    }
    return table_of(keys)
