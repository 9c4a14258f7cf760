"""A local registry proxy that resumes image pulls over unreliable connections."""
