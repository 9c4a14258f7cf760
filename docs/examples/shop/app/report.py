"""Sends a month of daily totals to the head office, so a shop that was offline catches up."""

import json
import os
from urllib.request import urlopen

import database

DAILY_TOTALS = """
SELECT sold_at::date::text, count(*), sum(cents) FROM sales
WHERE sold_at >= current_date - 31 GROUP BY 1 ORDER BY 1
"""


def main():
    days = database.query(DAILY_TOTALS)
    report = {"site": os.environ["SITE"], "currency": os.environ["CURRENCY"], "days": days}
    with urlopen("http://collect:8095/", json.dumps(report).encode(), timeout=120):
        print("days reported:", len(days))


if __name__ == "__main__":
    main()
