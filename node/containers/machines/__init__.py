"""Open this to change how a container becomes a virtual machine."""
