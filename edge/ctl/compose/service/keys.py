"""Classifies the keys of a Compose service: translated, ignored or unsupported."""

from collections.abc import Iterator, Mapping

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import ComposeService, IgnoredKey, Translation
from edge.manifest.scalars import quote_value
from edge.text_utils import closest_match

_TRANSLATED = """
build cap_add cap_drop command configs container_name cpus depends_on deploy devices
entrypoint env_file environment expose extra_hosts group_add healthcheck hostname
image init links mem_limit network_mode networks pids_limit ports privileged read_only restart
scale secrets security_opt shm_size stop_grace_period sysctls stop_signal tmpfs
ulimits user volumes working_dir x-edge
"""
_IGNORED = """
annotations attach blkio_config cgroup cgroup_parent cpu_count cpu_percent cpu_period
cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpuset develop device_cgroup_rules
dns dns_opt dns_search domainname gpus ipc label_file labels logging mac_address
mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj
pid platform profiles pull_policy pull_refresh_after runtime stdin_open storage_opt
tty userns_mode uts
"""
TRANSLATED_KEYS = frozenset(_TRANSLATED.split())
"""Compose service keys that are translated into manifest settings."""
IGNORED_KEYS = frozenset(_IGNORED.split())
"""Compose service keys that are ignored with a notice, because programs run without them."""
UNSUPPORTED_KEYS = {
    "credential_spec": "this key is only for Windows containers",
    "isolation": "this key is only for Windows containers",
    "external_links": "to reach another deployment, write x-edge: { calls: [deployment/workload] }",
    "models": "run the model as a service of its own",
    "post_start": "run the hook in `command`, before the main program",
    "pre_start": "run the hook in `command`, before the main program",
    "pre_stop": "let the program run the hook when it receives `stop_signal`",
    "provider": "provider services are not supported; use a service with an `image`",
    "use_api_socket": "devices run Podman and have no Docker socket",
    "volumes_from": "list the volumes under `volumes`",
}
TRANSLATED_DEPLOY_KEYS = frozenset({"mode", "replicas", "resources", "restart_policy"})
"""The keys under ``deploy`` that are translated."""
IGNORED_KEY_REASONS = {"dns": "containers use the device's DNS, which resolves service names"}
PREPROCESSED_KEYS = frozenset({"profiles", "extends"})
"""Compose service keys that are resolved earlier, when services are selected and merged."""


def check_and_list_ignored_keys(service: ComposeService) -> Iterator[Translation]:
    """Yield the ignored keys; raise for unknown keys and those unsafe to ignore."""
    for key, at in service.fields.items():
        if key in TRANSLATED_KEYS or key in PREPROCESSED_KEYS or key.startswith("x-"):
            continue
        if key in IGNORED_KEYS:
            yield IgnoredKey(key, at, IGNORED_KEY_REASONS.get(key, ""))
        else:
            raise unsupported_key_error(key, at, UNSUPPORTED_KEYS, TRANSLATED_KEYS | IGNORED_KEYS)
    yield from _ignored_deploy_keys(service)


def _ignored_deploy_keys(service: ComposeService) -> Iterator[IgnoredKey]:
    """Yield the keys under ``deploy`` other than replicas and limits."""
    deploy = service.fields.get("deploy")
    for key, at in deploy.mapping_entries().items() if deploy is not None else ():
        if key not in TRANSLATED_DEPLOY_KEYS and not key.startswith("x-"):
            yield IgnoredKey(f"deploy.{key}", at)
        elif key == "resources" and at.get("reservations") is not None:
            yield IgnoredKey("deploy.resources.reservations", at)


def unsupported_key_error(
    key: str, at: YamlCursor, hints: Mapping[str, str], valid_keys: frozenset[str]
) -> Exception:
    """Return the error for an unsupported or unknown key, with a hint."""
    near = closest_match(key, sorted(valid_keys))
    advice = hints.get(key) or (f"did you mean {near}?" if near else "remove it")
    return at.error(f"cannot use the key {quote_value(key)}: {advice}")
