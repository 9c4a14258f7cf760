"""The configuration and the systemd unit of HAProxy, which routes the shared port."""
