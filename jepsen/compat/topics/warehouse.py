#!/usr/bin/env python3
"""The SQLite database of dwhd. Python's sqlite3 reads the rows, independently of dwhd.

warehouse.py make PACK     fills the database from the running site and records dwhd's reports
warehouse.py check PACK    opens that database with the dwhd of $bin; prints a line for each check
warehouse.py follow PACK   after `check`, once the site has a quorum: adds the events of today's programs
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


def opens(_: Path) -> Iterator[str]:
    expected = query(ORIGINAL, "SELECT count(*) FROM v1_events")[0][0]
    output = run("dwhd", "query", "SELECT count(*) FROM v1_events")
    if str(expected) not in output.split():
        yield f"dwhd counts {output.split()} events, and sqlite3 {expected}"
    run("dwhd", "verify")
    for view in views():
        yield from missing_rows(view, has_continued=False)


def row_matches(was: dict, now: dict) -> bool:
    """6b0a5d2 counted a requested start as an outage. That time has moved from `missing_s` to `resting_s`."""
    if "missing_s" not in was or was["missing_s"] <= now["missing_s"]:
        return was.items() <= now.items()
    moved_s = was["missing_s"] - now["missing_s"]
    # resting_s is rounded down.
    has_moved = abs(now["resting_s"] - was["resting_s"] - moved_s) <= 1
    return has_moved and now["outages"] <= was["outages"] and all(was[key] == now[key] for key in ("name", "up_s"))


def reports_match(answers: Path) -> Iterator[str]:
    for command, old in json.loads(answers.read_text()).items():
        new = json.loads(run("quorate", *command.split()))
        if len(old) != len(new) or any(not row_matches(was, now) for was, now in zip(old, new, strict=True)):
            yield f"`quorate {command}` has other rows"


def history_is_kept() -> Iterator[str]:
    run("dwhd", "verify")
    for view in views():
        if not view.endswith(STATISTICS):
            yield from missing_rows(view, has_continued=True)


def continues(_: Path) -> Iterator[str]:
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


def rebuilds(_: Path) -> Iterator[str]:
    run("dwhd", "rebuild")
    yield from history_is_kept()


Checks = dict[str, Callable[[Path], Iterator[str]]]
CHECKS: Checks = {
    "the database opens and has the same rows": opens,
    "reports are the same": reports_match,
    "dwhd continues without a gap and keeps the history": continues,
    "a rebuild gives the same history": rebuilds,
}


def make(answers: Path) -> None:
    DATABASE.parent.mkdir()
    run("dwhd", "catchup")
    # The period ends before the last event, and before the last sample of each of the three hosts, so that no report
    # depends on when it is run: the time after a host's last sample later counts as unknown.
    first_ms, last_ms = query(DATABASE, "SELECT min(at_ms), max(at_ms) FROM v1_events")[0]
    last_ms = min(last_ms, query(DATABASE, "SELECT at_ms FROM last_sample ORDER BY at_ms DESC")[2][0])
    start, end = (f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}" for ms in (first_ms, last_ms))
    commands = [f"report {report} --from {start} --to {end} -o json" for report in REPORTS]
    reports = {command: json.loads(run("quorate", *command.split())) for command in commands}
    answers.write_text(json.dumps(reports, indent=1, ensure_ascii=False) + "\n")


def follow(answers: Path) -> int:
    what = "dwhd adds the events of today's programs"
    age_days = (time.time() - query(ORIGINAL, "SELECT max(at_ms) FROM v1_events")[0][0] / 1000) / 86400
    if age_days > FOLLOW_MAX_AGE_DAYS:
        print(f"skip warehouse: {what}: computing the {age_days:.0f} days since the pack was made takes too long")
        return 0
    return check({what: continues}, answers)


def check(checks: Checks, answers: Path) -> int:
    failed = False
    for what, find_problems in checks.items():
        try:
            problems = "; ".join(find_problems(answers)).replace("\n", " ")
        except (RuntimeError, sqlite3.Error) as error:
            problems = str(error).replace("\n", " ")
        print(f"FAIL warehouse: {what}: {problems[:400]}" if problems else f"ok   warehouse: {what}", flush=True)
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    verb, reports_file = sys.argv[1], Path(sys.argv[2], "answers", "reports.json")
    if verb == "make":
        make(reports_file)
    elif verb == "follow":
        sys.exit(follow(reports_file))
    else:
        shutil.copytree(DATABASE.parent, ORIGINAL.parent)
        sys.exit(check(CHECKS, reports_file))
