"""Device and workload metrics: their definitions, aggregation and MQTT messages.

* `collect_rules` turns an MQTT message into readings, and `metric_units` finds their units.
* `excursions` finds the periods in which a sensor was beyond a limit.
"""
