"""Open this to change what a manifest may say of a virtual machine."""
