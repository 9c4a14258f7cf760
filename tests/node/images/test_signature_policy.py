"""Whether Podman wants signatures."""

from pathlib import Path

from node.images import signature_policy

FEDORA = b"""{"default": [{"type": "insecureAcceptAnything"}], "transports": {
 "docker": {"registry.example/own": [{"type": "signedBy", "keyPath": "/etc/key"}]},
 "docker-daemon": {"": [{"type": "insecureAcceptAnything"}]}}}"""


def test_rule_for_a_registry_is_podmans_to_keep(tmp_path: Path) -> None:
    """The others come through the relay."""
    file = tmp_path / "policy.json"
    file.write_bytes(FEDORA)
    found = signature_policy.load_policy([tmp_path / "none.json", file])
    assert not found.accepts_unsigned("registry.example/own/web")
    assert found.accepts_unsigned("registry.example/web")


def test_device_that_takes_nothing_unsigned(tmp_path: Path) -> None:
    """Not from 127.0.0.1 either."""
    file = tmp_path / "policy.json"
    open_there = '"docker": {"r.example": [{"type": "insecureAcceptAnything"}]}'
    file.write_text(f'{{"default": [{{"type": "reject"}}], "transports": {{{open_there}}}}}')
    assert not signature_policy.load_policy([file]).accepts_unsigned("r.example/web")


def test_device_without_a_rule(tmp_path: Path) -> None:
    """Podman says what it misses."""
    assert signature_policy.load_policy([tmp_path / "none.json"]).accepts_unsigned("r.example/web")
    (tmp_path / "bad.json").write_bytes(b"{")
    assert signature_policy.load_policy([tmp_path / "bad.json"]).accepts_unsigned("r.example/web")
