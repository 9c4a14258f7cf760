"""What a service runs, and how that is started, watched and ended."""

from collections.abc import Iterator

from edge.compose.document.nodes import Spot
from edge.compose.service import words
from edge.compose.shapes import NEXT, ComposeService, Left, Outcome, Remark, Taken

HUB = "docker.io"
ENDING = ("no", "none", "false", "on-failure")
"""Values of ``restart`` that let a program end."""
SERVING = ("ports", "expose", "healthcheck")
"""What only a program has that does not end."""
RETRIES, RETRIES_MAX = 10, 100
"""After failures: Compose tries for ever, which nobody wants of a broken job."""
LASTS = "24h"
"""So long a job may take; Compose has no limit."""
TIMEOUT = "30s"
"""For a health check that names none: Compose's own, ours is shorter."""
TEXTS = {
    "user": "user",
    "working_dir": "working_folder",
    "hostname": "hostname",
    "stop_signal": "stop_signal",
}


def translate(service: ComposeService) -> Iterator[Outcome]:
    """Yield what becomes of image, command, health check and the like."""
    fields = service.fields
    yield from _image(service)
    for key in ("entrypoint", "command"):
        if key in fields:
            found = words.command(fields[key])
            if not found:
                yield Left(key, fields[key], "an empty one is the image's own here")
            yield from (Taken((key, NEXT), word, fields[key]) for word in found)
    for key, field in TEXTS.items():
        if key in fields:
            text = fields[key].text()
            text = text.replace("_", "-") if key == "hostname" else text
            yield Taken((field,), text, fields[key])
    # Without a word Compose has the program itself be process 1; some insist on it.
    init = fields.get("init")
    has_init = init is not None and init.flag()
    yield Taken(("init",), has_init, init or service.at)
    if "stop_grace_period" in fields:
        at = fields["stop_grace_period"]
        yield Taken(("stop_after",), words.duration(at), at)
    yield from _health(fields.get("healthcheck"))
    yield from _end(service)


def _image(service: ComposeService) -> Iterator[Outcome]:
    build, image = service.fields.get("build"), service.fields.get("image")
    if image is None:
        if build is not None:
            problem = "cannot build an image: build it, push it to a registry"
            raise build.error(f"{problem}, and name it under `image`")
        raise service.at.error("cannot run it without an image: write `image: …`")
    yield Taken(("image",), _reference(image.text()), image)
    if build is not None:
        advice = f"build and push {image.text()} before you deploy it"
        yield Remark(f"nothing is built here: {advice}", build)


def _reference(text: str) -> str:
    """Return an image's name with its registry, which is Docker Hub's by custom."""
    first, slash, _ = text.partition("/")
    if not slash:
        return f"{HUB}/library/{text}"
    is_registry = "." in first or ":" in first or first == "localhost"
    return text if is_registry else f"{HUB}/{text}"


def _health(at: Spot | None) -> Iterator[Outcome]:
    """Yield the command that tells whether a service works."""
    if at is None:
        return
    fields = {key: each for key, each in at.fields().items() if not each.is_empty}
    test = fields.get("test")
    is_off = "disable" in fields and fields["disable"].flag()
    words_of_test = [] if test is None else _test(test)
    if is_off or test is None or not words_of_test:
        if not is_off and test is None and fields.keys() - {"disable"}:
            yield Left("healthcheck", at, "it has no `test`")
        return
    for word in words_of_test:
        yield Taken(("health", "command", NEXT), word, test)
    yield Taken(("health", "timeout"), TIMEOUT, at)
    for key, field in (("interval", "every"), ("timeout",) * 2, ("start_period",) * 2):
        if key in fields:
            yield Taken(("health", field), words.duration(fields[key]), fields[key])
    if "retries" in fields and (count := fields["retries"].whole()):
        yield Taken(("health", "fail_after"), count, fields["retries"])


def _test(at: Spot) -> list[str]:
    """Return the words of a health check, none where there is to be none."""
    if at.is_text:
        return ["sh", "-c", at.text()]
    kind, *rest = [each.text() for each in at.items()] or ["NONE"]
    match kind:
        case "NONE":
            return []
        case "CMD" if rest:
            return rest
        case "CMD-SHELL" if len(rest) == 1:
            return ["sh", "-c", *rest]
    raise at.error('cannot read this test: write ["CMD", "program", "argument"]')


def _end(service: ComposeService) -> Iterator[Outcome]:
    """Yield what happens when the program ends: mostly, that it is started again."""
    at = service.fields.get("restart") or _never_again(service)
    word, _, count = at.text().partition(":") if at is not None else ("", "", "")
    ends = word in ENDING or service.name in service.project.needed
    if ends and not any(key in service.fields for key in SERVING):
        place = at or service.at
        retries = RETRIES if word == "on-failure" else 0
        if count:
            retries = min(int(count), RETRIES_MAX) if count.isdecimal() else retries
        yield Taken(("run", "retries"), retries, place)
        yield Taken(("run", "timeout"), LASTS, place)
        if word == "on-failure" and service.name not in service.project.needed:
            said = f"it is a job, which others wait for and which ends within {LASTS}"
            yield Remark(f"{said}; for a server write `restart: always`", place)
    yield from _needs(service)


def _never_again(service: ComposeService) -> Spot | None:
    """Return where ``deploy`` says that a program is not started again.

    Its ``on-failure`` is what files for Swarm say of every server.
    """
    deploy = service.fields.get("deploy")
    policy = deploy.get("restart_policy") if deploy is not None else None
    at = policy.get("condition") if policy is not None else None
    return at if at is not None and at.text() == "none" else None


def _needs(service: ComposeService) -> Iterator[Outcome]:
    """Yield which services are waited for, of those that are taken."""
    at = service.fields.get("depends_on")
    if at is None:
        return
    names = at.fields() if at.is_map else {each.text(): each for each in at.items()}
    for name, each in names.items():
        if name in service.project.workloads:
            yield Taken(("needs", NEXT), service.project.workloads[name], each)
