"""Jobs on the device: schedules, retries, workflows and run history."""
