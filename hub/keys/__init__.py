"""The fleet's certificate authority, the hub's keys, device enrolment and read-only access."""
