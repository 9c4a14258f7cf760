"""Applies each file in migrations/ once. This job runs again when a program changes."""

from pathlib import Path

import database


def main():
    connection = database.connect()
    with connection, connection.cursor() as cursor:  # one transaction
        cursor.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
        for path in sorted(Path("migrations").glob("*.sql")):
            cursor.execute("INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING", [path.name])
            if cursor.rowcount:
                print("applying", path.name)
                cursor.execute(path.read_text())


if __name__ == "__main__":
    main()
