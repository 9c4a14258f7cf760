"""The contents of a device image: Debian, Tutti's files, Python and the SBOM."""
