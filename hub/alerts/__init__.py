"""Alerting: the alert rules, the lifecycle of alerts, and their notifications.

* `detection` has the delays of alerts, and `lifecycle` decides when they fire and resolve.
* `site_problems` and `site_alerts` serve the links and receivers that are limited to one site.
* `sensor_monitor` collects the input of sensor alerts.
"""
