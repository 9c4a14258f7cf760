"""Encodings that exist only so that older releases can read a document.

- `compatible` is the copy of a deployment for release 0.2.0.
- `numbered_entries` hides the replica IDs in a report that release 0.3.0 rejects.

`edge.documents.schemas` decides which release can read which document.
"""
