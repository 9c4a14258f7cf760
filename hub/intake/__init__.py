"""The hub's input processing: verifies documents and MQTT messages, schedules and commits.

* `decision` runs the scheduler and the rollouts, and signs the result.
* `releases` checks the revisions that a deploy key has signed.
* `adoption` binds a new hub to a fleet.
"""
