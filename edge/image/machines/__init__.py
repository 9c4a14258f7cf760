"""Open this to change the images of virtual machines: QEMU's own, and disks."""
