"""mDNS discovery, with which devices find the hub and each other on a LAN."""
