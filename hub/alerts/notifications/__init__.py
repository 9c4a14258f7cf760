"""Alert notifications by webhook and email, with a persistent outbox."""
