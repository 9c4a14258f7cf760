"""The fleet's certificate authority, the hub's keys, enrolment and read access."""
