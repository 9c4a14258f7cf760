"""Service discovery: /etc/hosts and DNS for containers and the LAN."""
