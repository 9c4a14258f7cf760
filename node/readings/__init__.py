"""Application metrics: records readings, and stores them until the hub has committed them.

* `collect` subscribes to MQTT sensors, and `broker_holds` makes them wait for that.
* `local_alerts` checks the limits of sensors on the device, and `rollout_readings` lets them judge
  an update.
"""
