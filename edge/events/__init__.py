"""The event log's vocabulary: event kinds, structured fields and filters."""
