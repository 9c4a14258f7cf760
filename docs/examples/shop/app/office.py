"""The head office: `collect` stores one shop's report, and `merge` prints all of them as CSV."""

import json
import os
import sys
from pathlib import Path
from urllib.parse import quote

REPORTS = Path("/reports")


def collect():
    """Replace the shop's previous report, so one that arrives twice counts once."""
    report = json.loads(Path("/run/edge/in/message").read_text())
    site = quote(report["site"], safe="")
    draft = REPORTS / f"{site}.new"
    with draft.open("w") as file:
        for day, sales, cents in report["days"]:
            print(site, day, sales, cents, report["currency"], sep=",", file=file)
        file.flush()
        os.fsync(file)
    draft.replace(REPORTS / f"{site}.csv")


def merge():
    print("site,day,sales,cents,currency")
    for path in sorted(REPORTS.glob("*.csv")):
        print(path.read_text(), end="")


if __name__ == "__main__":
    {"collect": collect, "merge": merge}[sys.argv[1]]()
