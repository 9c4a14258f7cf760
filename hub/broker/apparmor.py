"""AppArmor rules that let the built-in Mosquitto use its files in the hub's state folder.

Ubuntu 25.04 and later confine Mosquitto to its own folders. Their profile includes a file for
local additions, which the administrator and other programs may also have written to.
"""

PROFILE_FILE = "/etc/apparmor.d/mosquitto"
LOCAL_RULES_FILE = "/etc/apparmor.d/local/mosquitto"
RULES = """\
# Added by `edge-hub install`, for the hub's built-in broker.
/var/lib/{,private/}tutti-hub/broker/* r,
/var/lib/{,private/}tutti-hub/broker/state/{,*} rwk,
"""


def add_rules(text: str) -> str:
    """Return the content of `LOCAL_RULES_FILE` with the hub's rules at its end."""
    if RULES in text:
        return text
    return text + ("\n" if text and not text.endswith("\n") else "") + RULES


def remove_rules(text: str) -> str:
    """Return the content of `LOCAL_RULES_FILE` without the hub's rules."""
    return text.replace(RULES, "")
