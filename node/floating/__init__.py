"""The floating address of a site."""
