"""AppArmor rules that let the processes of one container signal each other.

With `no_new_privileges`, crun 1.14 and later gives a container the stacked label
``containers-default-VERSION//&crun``. Podman's profile allows signals and ptrace only to the
unstacked label, so init cannot forward SIGTERM. The missing rules go into a drop-in of
``abstractions/base``, which that profile includes.
"""

from pathlib import Path

from edge.install.steps import FileSpec

APPARMOR_RULES_FILE = FileSpec(
    path="/etc/apparmor.d/abstractions/base.d/tutti",
    text="""\
# Installed by Tutti. With no-new-privileges, crun stacks a container's profile on its
# own. Give the stacked label what Podman's profile gives to its plain name, or no
# process in a container can signal or inspect another, and every stop ends in SIGKILL.
signal peer=@{profile_name}//&crun,
ptrace (read, trace) peer=@{profile_name}//&crun,
""",
)
LOADED_PROFILES_FILE = Path("/sys/kernel/security/apparmor/profiles")
"""The kernel's list of loaded profiles, one ``NAME (MODE)`` per line."""
PODMAN_PROFILE_PREFIX = "containers-default-"


def loaded_podman_profiles(listing: Path = LOADED_PROFILES_FILE) -> tuple[str, ...]:
    """Return the names of Podman's loaded AppArmor profiles.

    The result is empty without AppArmor or without root privileges. There are several after a
    Podman upgrade, because a container keeps its original profile.
    """
    try:
        lines = listing.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return ()
    names = (line.rpartition(" (")[0] for line in lines)
    return tuple(sorted(name for name in names if name.startswith(PODMAN_PROFILE_PREFIX)))
