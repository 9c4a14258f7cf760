"""Device provisioning: install, first boot, unattended enrolment and the console.

* `install` sets up the service on an existing system, and `selftest` checks that containers work.
* On a firmware image, `firstboot` sets the host name and the network, `join` enrols the device, and
  `bootcount` marks the boot as successful.
"""
