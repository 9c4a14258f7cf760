"""Listing Podman's AppArmor profiles; tests/stock/test_apparmor.py tests the rules."""

from edge.install import apparmor


def test_every_loaded_profile_of_podman_is_listed(tmp_path):
    """Containers from before a Podman upgrade use the older profile."""
    listing = tmp_path / "profiles"
    listing.write_text(
        "crun (unconfined)\n"
        "containers-default-0.62.2 (enforce)\n"
        "MongoDB Compass (unconfined)\n"
        "docker-default (enforce)\n"
        "containers-default-0.50.1 (enforce)\n"
    )
    assert apparmor.loaded_podman_profiles(listing) == (
        "containers-default-0.50.1",
        "containers-default-0.62.2",
    )


def test_lists_no_profiles_without_apparmor(tmp_path):
    assert apparmor.loaded_podman_profiles(tmp_path / "missing") == ()
