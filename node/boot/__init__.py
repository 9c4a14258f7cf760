"""Device provisioning: install, first boot, unattended enrolment and the console."""
