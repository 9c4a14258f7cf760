"""Jobs: their schedules, dependencies, message triggers and run history."""
