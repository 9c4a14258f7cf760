"""Jobs on the device: schedules, retries, workflows and run history.

* `state_machine` decides which run of a job is due, its result, and its retries.
* `workflow` decides which step is due among jobs that depend on each other.
* `scheduler` runs both, and saves each job's `record`.
* `inbox` queues the messages of a function.
"""
