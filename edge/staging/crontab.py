"""The former import path of `edge.rollout.crontab`."""

from edge.rollout.crontab import DAYS_MAX, FIELDS, MINUTES_OF_HOUR, SUNDAY, Crontab, read

__all__ = ["DAYS_MAX", "FIELDS", "MINUTES_OF_HOUR", "SUNDAY", "Crontab", "read"]
