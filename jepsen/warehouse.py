#!/usr/bin/env python3
"""warehouse.py EVENTS DATABASE: does a warehouse say what plain SQL makes of the exported events? EVENTS is what `quorate events -o json` prints.

Nothing of Quorate's code is used: a VM is Up from the word of its host until the next word about it.
"""

import json
import sqlite3
import sys

UP = """
WITH word AS (
    SELECT vm, at_ms, seq, up, LEAD(at_ms) OVER (PARTITION BY vm ORDER BY seq, position) AS next_ms,
           LAG(up) OVER (PARTITION BY vm ORDER BY seq, position) AS before
    FROM said
)
SELECT vm, at_ms, next_ms FROM word WHERE up AND before IS NOT 1 ORDER BY vm, at_ms
"""
TOLD = "SELECT vm_id, from_ms, to_ms FROM v1_vm_logged_statuses WHERE status = 'Up' ORDER BY vm_id, from_ms"
WORDS = ("VmObservedStatus", "VmObservedExit", "VmDesiredChanged", "VmPermitReleased", "VmDeleted", "VmShutdownTimedOut")


def milliseconds(at: str) -> int:
    """Of a time like 2026-12-23T17:16:15.002Z."""
    ((value,),) = sqlite3.connect(":memory:").execute("SELECT CAST(ROUND((julianday(?) - 2440587.5) * 86400000) AS INTEGER)", (at,))
    return int(value)


def main(events: str, database: str) -> int:
    own = sqlite3.connect(":memory:")
    own.execute("CREATE TABLE said (vm TEXT, seq INTEGER, position INTEGER, at_ms INTEGER, up INTEGER)")
    count = 0
    wanted: dict[str, bool] = {}
    statuses: dict[str, str] = {}
    with open(events, encoding="utf-8") as lines:
        for line in lines:
            event = json.loads(line)
            count += 1
            if event["kind"] in WORDS:
                data = event["data"]
                if event["kind"] == "VmDesiredChanged":
                    wanted[data["vm"]] = data["desired"] == "Running"
                if event["kind"] == "VmObservedStatus":
                    statuses[data["vm"]] = data["status"]
                # After a failed shutdown a guest is up without a new status. An evacuated one has been up throughout.
                if event["kind"] == "VmShutdownTimedOut" and data["purpose"] == "evacuation":
                    continue
                if event["kind"] == "VmShutdownTimedOut":
                    wanted[data["vm"]] = True
                has_status = event["kind"] in ("VmObservedStatus", "VmShutdownTimedOut")
                # One that comes up when it is to stop already never was.
                is_up = has_status and statuses.get(data["vm"]) == "up" and wanted[data["vm"]]
                row = (data["vm"], event["seq"], event["position"], milliseconds(event["at"]), int(is_up))
                own.execute("INSERT INTO said VALUES (?, ?, ?, ?, ?)", row)
    expected = own.execute(UP).fetchall()
    warehouse = sqlite3.connect(database)
    told = warehouse.execute(TOLD).fetchall()
    ((held,),) = warehouse.execute("SELECT COUNT(*) FROM v1_events")
    missing, invented = set(expected) - set(told), set(told) - set(expected)
    print(f"{count} events exported, {held} held; {len(expected)} times that a VM was Up by plain SQL, {len(told)} by the warehouse")
    for row in sorted(missing | invented)[:10]:
        print("only by plain SQL:" if row in missing else "only by the warehouse:", *row)
    return 0 if held >= count and not missing | invented else 1


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(*sys.argv[1:]))
