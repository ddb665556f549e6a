#!/usr/bin/env python3
"""The SQLite database of dwhd. Python's sqlite3 reads the rows, independently of dwhd.

warehouse.py make      fills the database from the running site
warehouse.py check     opens that database with the dwhd of $bin; prints a line for each check
warehouse.py follow    after `check`, once the site has a quorum: adds the events of today's programs
"""

import json
import os
import shutil
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

DATABASE = Path("/run/site/warehouse/dwh.db")
ORIGINAL = Path("/run/site/warehouse-original/dwh.db")
REPORTS = ("uptime", "hosts", "changes")
# Statistics expire by today's date. Short retention also bounds the work of catching up years after the pack was made.
STATISTICS = ("_minutes", "_hours", "_days")
RETENTION = ("--keep-minutes", "2h", "--keep-hours", "3h", "--keep-days", "2d")
# dwhd computes every hour between two events, so the first event of today costs more with each day of the pack's age.
FOLLOW_MAX_AGE_DAYS = 180


def run(program: str, *arguments: str) -> str:
    environment = os.environ | {"QUORATE_DATABASE": f"sqlite:{DATABASE}", "TZ": "UTC"}
    command = [f"{os.environ['bin']}/{program}", *arguments]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise RuntimeError(f"`{program} {' '.join(arguments)}` failed: {result.stdout}{result.stderr}")
    return result.stdout


def query(database: Path, sql: str) -> list[sqlite3.Row]:
    with closing(sqlite3.connect(database)) as connection:
        connection.row_factory = sqlite3.Row
        return connection.execute(sql).fetchall()


def views() -> list[str]:
    sql = "SELECT name FROM sqlite_master WHERE type = 'view' AND name GLOB 'v1_*'"
    return [row["name"] for row in query(ORIGINAL, sql)]


def missing_rows(view: str, *, has_continued: bool) -> Iterator[str]:
    """Columns and rows may be added. Once dwhd has continued, a row that was open may have been closed."""
    columns = [f"[{row['name']}]" for row in query(ORIGINAL, f"PRAGMA table_info({view})")]
    selects = [f"SELECT {', '.join(columns)} FROM {view}"]
    if has_continued and "[to_ms]" in columns:
        without_end = ", ".join(column for column in columns if column != "[to_ms]")
        selects = [f"{selects[0]} WHERE to_ms IS NOT NULL", f"SELECT {without_end} FROM {view}"]
    for sql in selects:
        old, new = (Counter(map(tuple, query(database, sql))) for database in (ORIGINAL, DATABASE))
        if missing := list(old - new):
            yield f"{view} lost {len(missing)} rows, such as {missing[0]}"


def opens() -> Iterator[str]:
    expected = query(ORIGINAL, "SELECT count(*) FROM v1_events")[0][0]
    output = run("dwhd", "query", "SELECT count(*) FROM v1_events")
    if str(expected) not in output.split():
        yield f"dwhd counts {output.split()} events, and sqlite3 {expected}"
    run("dwhd", "verify")
    for view in views():
        yield from missing_rows(view, has_continued=False)


def reports_have_rows() -> Iterator[str]:
    """The figures are not compared: a release may correct how a report computes them from the stored rows."""
    period_ms = query(ORIGINAL, "SELECT min(at_ms), max(at_ms) FROM v1_events")[0]
    start, end = (f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}" for ms in period_ms)
    for report in REPORTS:
        if not json.loads(run("quorate", "report", report, "--from", start, "--to", end, "-o", "json")):
            yield f"`quorate report {report}` has no rows"


def history_is_kept() -> Iterator[str]:
    run("dwhd", "verify")
    for view in views():
        if not view.endswith(STATISTICS):
            yield from missing_rows(view, has_continued=True)


def continues() -> Iterator[str]:
    stream = [json.loads(line) for line in run("quorate", "events", "--from", "oldest", "-o", "json").splitlines()]
    if len(stream) <= query(DATABASE, "SELECT count(*) FROM v1_events")[0][0]:
        yield "the event stream has nothing that the database lacks"
    run("dwhd", "catchup", *RETENTION)
    stored = [tuple(row) for row in query(DATABASE, "SELECT seq, position, kind FROM v1_events ORDER BY seq, position")]
    if stored[: len(stream)] != [(event["seq"], event["position"], event["kind"]) for event in stream]:
        yield f"v1_events ({len(stored)} rows) differs from the event stream ({len(stream)} events)"
    if query(DATABASE, "SELECT * FROM v1_gaps"):
        yield "v1_gaps is not empty"
    yield from history_is_kept()


def rebuilds() -> Iterator[str]:
    run("dwhd", "rebuild")
    yield from history_is_kept()


Checks = dict[str, Callable[[], Iterator[str]]]
CHECKS: Checks = {
    "the database opens and has the same rows": opens,
    "each report has rows": reports_have_rows,
    "dwhd continues without a gap and keeps the history": continues,
    "a rebuild gives the same history": rebuilds,
}


def make() -> None:
    DATABASE.parent.mkdir()
    run("dwhd", "catchup")


def follow() -> int:
    what = "dwhd adds the events of today's programs"
    age_days = (time.time() - query(ORIGINAL, "SELECT max(at_ms) FROM v1_events")[0][0] / 1000) / 86400
    if age_days > FOLLOW_MAX_AGE_DAYS:
        print(f"skip warehouse: {what}: computing the {age_days:.0f} days since the pack was made takes too long")
        return 0
    return check({what: continues})


def check(checks: Checks) -> int:
    failed = False
    for what, find_problems in checks.items():
        try:
            problems = "; ".join(find_problems()).replace("\n", " ")
        except (RuntimeError, sqlite3.Error) as error:
            problems = str(error).replace("\n", " ")
        print(f"FAIL warehouse: {what}: {problems[:400]}" if problems else f"ok   warehouse: {what}", flush=True)
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    verb = sys.argv[1]
    if verb == "make":
        make()
    elif verb == "follow":
        sys.exit(follow())
    else:
        shutil.copytree(DATABASE.parent, ORIGINAL.parent)
        sys.exit(check(CHECKS))
