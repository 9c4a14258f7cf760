"""Translates a service's image, command, health check and restart policy."""

from collections.abc import Iterator

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import (
    APPEND_TO_LIST_MARKER,
    ComposeNotice,
    ComposeService,
    IgnoredKey,
    ManifestField,
    TranslationOutcome,
)
from edge.ctl.compose.service import syntax

DOCKER_HUB_REGISTRY = "docker.io"
JOB_RESTART_POLICIES = ("no", "none", "false", "on-failure")
"""Values of ``restart`` that allow a program to exit."""
LONG_RUNNING_SERVICE_KEYS = ("ports", "expose", "healthcheck")
"""Keys that mark a service as a long-running server."""
DEFAULT_JOB_RETRIES, MAX_JOB_RETRIES = 10, 100
"""Retries of a failed job. Compose retries for ever, even if the job can never succeed."""
JOB_TIMEOUT = "24h"
"""The time limit of a job; Compose has none."""
DEFAULT_PROBE_TIMEOUT = "30s"
"""Compose's default health check timeout; the manifest's default is shorter."""
STRING_KEY_TRANSLATIONS = {
    "user": "user",
    "working_dir": "working_folder",
    "hostname": "hostname",
    "stop_signal": "stop_signal",
}


def translate_process_settings(service: ComposeService) -> Iterator[TranslationOutcome]:
    """Yield the image, command, health check and other process settings."""
    fields = service.fields
    yield from _image(service)
    for key in ("entrypoint", "command"):
        if key in fields:
            arguments = syntax.to_argument_list(fields[key])
            if not arguments:
                yield IgnoredKey(key, fields[key], "empty; the image's default is used")
            yield from (
                ManifestField((key, APPEND_TO_LIST_MARKER), arg, fields[key]) for arg in arguments
            )
    for key, field in STRING_KEY_TRANSLATIONS.items():
        if key in fields:
            text = fields[key].text()
            text = text.replace("_", "-") if key == "hostname" else text
            yield ManifestField((field,), text, fields[key])
    # By default Compose runs the program as PID 1, and some programs require that.
    init = fields.get("init")
    has_init = init is not None and init.as_bool()
    yield ManifestField(("init",), has_init, init or service.at)
    if "stop_grace_period" in fields:
        at = fields["stop_grace_period"]
        yield ManifestField(("stop_after",), syntax.to_manifest_duration(at), at)
    yield from _health(fields.get("healthcheck"))
    yield from _restart_policy(service)


def _image(service: ComposeService) -> Iterator[TranslationOutcome]:
    build, image = service.fields.get("build"), service.fields.get("image")
    if image is None:
        if build is not None:
            problem = "cannot build an image: build it, push it to a registry"
            raise build.error_at_node(f"{problem}, and name it under `image`")
        raise service.at.error_at_node("cannot run the service without an image: write `image: …`")
    yield ManifestField(("image",), _reference(image.text()), image)
    if build is not None:
        advice = f"build and push {image.text()} before you deploy it"
        yield ComposeNotice(f"`build` is ignored: {advice}", build)


def _reference(text: str) -> str:
    """Return an image name with its registry, which defaults to Docker Hub."""
    first, slash, _ = text.partition("/")
    if not slash:
        return f"{DOCKER_HUB_REGISTRY}/library/{text}"
    is_registry = "." in first or ":" in first or first == "localhost"
    return text if is_registry else f"{DOCKER_HUB_REGISTRY}/{text}"


def _health(at: YamlCursor | None) -> Iterator[TranslationOutcome]:
    """Yield the health check fields."""
    if at is None:
        return
    fields = {key: each for key, each in at.mapping_entries().items() if not each.is_empty}
    test = fields.get("test")
    is_off = "disable" in fields and fields["disable"].as_bool()
    command = [] if test is None else _test(test)
    if is_off or test is None or not command:
        if not is_off and test is None and fields.keys() - {"disable"}:
            yield IgnoredKey("healthcheck", at, "the health check has no `test`")
        return
    for word in command:
        yield ManifestField(("health", "command", APPEND_TO_LIST_MARKER), word, test)
    yield ManifestField(("health", "timeout"), DEFAULT_PROBE_TIMEOUT, at)
    for key, field in (("interval", "every"), ("timeout",) * 2, ("start_period",) * 2):
        if key in fields:
            yield ManifestField(
                ("health", field), syntax.to_manifest_duration(fields[key]), fields[key]
            )
    if "retries" in fields and (count := fields["retries"].as_int()):
        yield ManifestField(("health", "fail_after"), count, fields["retries"])


def _test(at: YamlCursor) -> list[str]:
    """Return a health check's command, empty if the check is disabled."""
    if at.is_scalar:
        return ["sh", "-c", at.text()]
    kind, *rest = [each.text() for each in at.items()] or ["NONE"]
    match kind:
        case "NONE":
            return []
        case "CMD" if rest:
            return rest
        case "CMD-SHELL" if len(rest) == 1:
            return ["sh", "-c", *rest]
    raise at.error_at_node(
        'cannot read this health check test: write ["CMD", "program", "argument"]'
    )


def _restart_policy(service: ComposeService) -> Iterator[TranslationOutcome]:
    """Yield job settings if the service may exit, and its dependencies."""
    at = service.fields.get("restart") or _deploy_no_restart(service)
    policy, _, count = at.text().partition(":") if at is not None else ("", "", "")
    is_job = policy in JOB_RESTART_POLICIES or service.name in service.project.awaited_jobs
    if is_job and not any(key in service.fields for key in LONG_RUNNING_SERVICE_KEYS):
        place = at or service.at
        retries = DEFAULT_JOB_RETRIES if policy == "on-failure" else 0
        if count.isdecimal():
            retries = min(int(count), MAX_JOB_RETRIES)
        yield ManifestField(("run", "retries"), retries, place)
        yield ManifestField(("run", "timeout"), JOB_TIMEOUT, place)
        if policy == "on-failure" and service.name not in service.project.awaited_jobs:
            notice = f"the service runs as a job that others wait for, limited to {JOB_TIMEOUT}"
            yield ComposeNotice(f"{notice}; for a server write `restart: always`", place)
    yield from _needs(service)


def _deploy_no_restart(service: ComposeService) -> YamlCursor | None:
    """Return the ``deploy.restart_policy`` condition if it is ``none``.

    ``on-failure`` does not count there, because Swarm files use it for every server.
    """
    at = service.get("deploy", "restart_policy", "condition")
    return at if at is not None and at.text() == "none" else None


def _needs(service: ComposeService) -> Iterator[TranslationOutcome]:
    """Yield the dependencies on services that are part of the deployment."""
    at = service.fields.get("depends_on")
    if at is None:
        return
    names = at.mapping_entries() if at.is_map else {entry.text(): entry for entry in at.items()}
    for name, entry in names.items():
        if name in service.project.workloads:
            yield ManifestField(
                ("needs", APPEND_TO_LIST_MARKER), service.project.workloads[name], entry
            )
