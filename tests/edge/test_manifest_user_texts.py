"""Every field of the workload model that can hold text is searched for credentials."""

from msgspec import Struct, inspect

from edge.manifest import user_texts
from edge.model import Workload

SETTINGS = """
name every require prefer sites user working_folder ports.address volumes.source volumes.target
devices secrets security.capabilities security.root_capabilities stop_signal tmpfs.target ulimits
sysctls groups hostname hosts aliases networks network_from calls accepts reload needs permissions
deploy_keys logs_from logs_to health.tcp busy.tcp hours.opens hours.zone
run.at run.zone run.methods run.username run.password_secret run.ca_file
collect.values collect.username collect.password_secret collect.ca_file collect.each collect.sensor
collect.only collect.time collect.zone collect.words collect.ignore
alerts alerts.metric alerts.sensors
backup.password_secret backup.at backup.zone backup.secrets backup.calls backup.exclude
"""
"""Names and paths. They are searched only for the values of known secrets."""
DERIVED = """
image disk held values value_tables site_values site_needs secrets_per hours.templates
backup.templates collect.templates run.templates image_mounts
alerts.templates backup.image backup.fleet_id backup.values backup.value_tables backup.secrets_per
"""
"""These come from a registry, from other fields, or from the top-level ``values``."""


def text_fields(kind, path=()):
    """Yield the path of each field of a type that can hold text, as a key or as a value."""
    if ".".join(path) in DERIVED.split():
        return
    if isinstance(kind, inspect.StrType | inspect.BytesType | inspect.AnyType):
        yield path
    for field in getattr(kind, "fields", ()):
        yield from text_fields(field.type, (*path, field.name))
    inner = (getattr(kind, e, None) for e in ("type", "item_type", "key_type", "value_type"))
    for part in (*filter(None, inner), *getattr(kind, "types", ())):
        yield from text_fields(part, path)


def unclassified(model):
    paths = set(text_fields(inspect.type_info(model)))
    settings = {".".join(each) for each in paths if user_texts.text_kind(each) == "setting"}
    return settings - set(SETTINGS.split())


def test_every_text_field_of_a_workload_is_classified():
    """Add a field with free text to `user_texts.KINDS`, and a name or a path to `SETTINGS`."""
    assert unclassified(Workload) == set()


def test_a_new_field_is_noticed():
    class Hook(Struct):
        headers: dict[str, str]
        timeout: int

    class Extended(Struct):
        hooks: tuple[Hook, ...] | None

    assert unclassified(Extended) == {"hooks.headers"}


def test_every_listed_key_is_a_field():
    assert user_texts.KINDS.keys() <= set(text_fields(inspect.type_info(Workload)))


def test_a_table_yields_each_text_with_its_kind():
    table = {
        "build": {"args": {"A": "unsigned"}},
        "command": ["run", "--fast"],
        "collect": [{"topic": "mqtt://broker/a", "username": "me"}],
        "backup": {"env": {"A": "b"}},
    }
    assert [(e.path, e.kind, e.text) for e in user_texts.find_user_texts(table)] == [
        (("command",), "command", "run --fast"),
        (("collect", 0, "topic"), "address", "mqtt://broker/a"),
        (("collect", 0, "username"), "setting", "me"),
        (("backup", "env", "A"), "variable", "b"),
    ]
