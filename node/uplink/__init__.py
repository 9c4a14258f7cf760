"""The device's connection to its hub: enrolment, MQTT, HTTPS and renewal.

* `report_pacing` decides when a status report is sent, and `event_batches` when events are.
"""
