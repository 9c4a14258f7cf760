"""The device's connection to its hub: enrolment, MQTT, HTTPS and renewal.

* `report_pacing` decides when a status report is sent, and `event_batches` when events are.
* `hub_connection` receives documents and sends reports, and `hub_discovery` finds the hub's URLs.
* `enrol` and `renewal` obtain the device's certificate.
* `neighbours` and `hub_proxy` serve the devices that cannot reach the hub.
"""
