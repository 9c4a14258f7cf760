"""Converts Docker Compose files into manifests.

Every Compose key is either translated, ignored with a notice, or rejected with advice
on what to write instead. `project.convert_project` returns the manifest. Only `loader` does
I/O.
"""
