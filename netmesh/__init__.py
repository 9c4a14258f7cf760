"""The site mesh: membership, failure detection, gossip and mDNS discovery."""
