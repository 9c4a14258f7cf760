"""The history of application metrics: intake, storage, alerts and export.

* `excursion_watch` follows the periods in which a series is beyond a limit.
* `totals`, `total_tables` and `time_zones` give the hourly and daily totals of counters.
* `site_history` decides which part of a series belongs to its present site.
"""
