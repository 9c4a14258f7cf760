# ruff: noqa: S608 - the statements contain only numbers and hex digits
"""Commits transfers between accounts, and appends each one's number and time to a log.

Usage: ``python ledger_writer.py sqlite|postgresql ADDRESS PER_SECOND LOG``
"""

import os
import random
import sqlite3
import sys
import time


def connect(kind: str, address: str):
    if kind == "sqlite":
        connection = sqlite3.connect(address, isolation_level=None)
        connection.execute("PRAGMA synchronous = FULL")
        return connection
    import psycopg  # noqa: PLC0415 - slow to import

    return psycopg.connect(address, autocommit=True)


def main(kind: str, address: str, rate: str, log: str) -> None:
    execute, rng = connect(kind, address).execute, random.Random()
    accounts = execute("SELECT max(id) FROM accounts").fetchone()[0]
    number = execute("SELECT coalesce(max(id), 0) FROM transfers").fetchone()[0]
    output, due_at = os.open(log, os.O_WRONLY | os.O_APPEND | os.O_CREAT), time.monotonic()
    while True:
        number, amount = number + 1, rng.randint(1, 99)
        source, target = rng.randint(1, accounts), rng.randint(1, accounts)
        execute("BEGIN")
        for account, change in ((source, -amount), (target, amount)):
            update = f"balance = balance + {change}, turnover = turnover + {amount}"
            execute(f"UPDATE accounts SET {update} WHERE id = {account}")
        execute(f"INSERT INTO transfers VALUES ({number}, {amount}, '{rng.randbytes(40).hex()}')")
        execute("COMMIT")
        os.write(output, f"{number} {time.time()}\n".encode())
        due_at = max(due_at + 1 / float(rate), time.monotonic())
        time.sleep(max(0.0, due_at - time.monotonic()))


if __name__ == "__main__":
    main(*sys.argv[1:])
