"""Triggers for functions: MQTT subscriptions and HTTP listeners.

* `triggers` runs an `mqtt_trigger` or an `http_trigger` for each function.
* `broker_lookup` decides which broker a subscription connects to, and `reconnects` how soon.
* `node.runs` decides when a queued message starts a run.
"""
