"""Files mounted into containers: a manifest's config files, job inputs and outputs."""
