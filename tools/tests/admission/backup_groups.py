"""A backup group has the disks of all its running guests closed at one instant, and always reopens them.

These tests need a site of their own: tools/tests/admission/run BINARIES backup_groups
"""

import functools
import json
import socket
import time
import unittest
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from harness import TIMEOUT_S, sh, site, until

HARDWARE = "--firmware bios --memory 64MiB --vcpus 1 --cpu host --nic none --size 1MiB --storage shared"
# Longer than a backup without a group has the disks closed, and well below the barrier's timeout of 8 s.
OBSERVATION_S = 2
GROUP = "early late --group"
LATE_ERROR = "VM late of its group did not pause its disks within 8 s"


class Guest:
    """The only running VM of its host, and the test methods of its fake VMM."""

    def __init__(self, name: str, host: str) -> None:
        site().cli(f"vm create {name} {HARDWARE}")
        site().cli(f"vm start {name} --host {host} --wait")
        self.host = host
        (self.socket,) = (site().dir / host / "run/vm").rglob("control.sock")
        self.earlier_switches = 0

    def call(self, method: str, **params: object) -> Any:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as received:
            connection.settimeout(TIMEOUT_S)
            connection.connect(str(self.socket))
            connection.sendall(f"{json.dumps({'id': 1, 'method': method, 'params': params})}\n".encode())
            return json.loads(received.readline())["result"]

    def block_close(self, is_blocked: bool) -> None:
        self.call("test_block_close", is_blocked=is_blocked)

    def state(self) -> str:
        return (self.call("status")["switch"] or {"state": "open"})["state"]

    def forget_switches(self) -> None:
        self.earlier_switches = len(self.call("test_switch_history")["history"])

    def first_switch(self) -> dict[str, float]:
        """The times of the first switch since `forget_switches`. The cleanup of a checkpoint may switch again."""
        return next(iter(self.call("test_switch_history")["history"][self.earlier_switches :]), {})


@functools.cache
def guests() -> tuple[Guest, Guest]:
    """Neither runs on n1, which the CLI connects to."""
    directory = site().dir
    sh(f"mkdir {directory}/shared {directory}/vault")
    site().cli(f"storage add shared --shared {directory}/shared")
    site().cli(f"repository create vault --directory {directory}/vault >{directory}/sheet")
    site().cli("repository set vault --site-backup false")
    site().cli(f"repository confirm vault --key-file {directory}/sheet")
    return Guest("early", "n2"), Guest("late", "n3")


def items(line: str) -> list[dict[str, Any]]:
    return json.loads(site().cli(f"-o json {line}"))["items"]


def count_snapshots(vm: str) -> int:
    return len(json.loads(site().cli(f"-o json snapshot list {vm}"))["items"])


def start_backup(arguments: str) -> Future[str]:
    """The result is the command's output, or an AssertionError that contains it."""
    return ThreadPoolExecutor(1).submit(site().cli, f"backup create {arguments} --timeout {2 * TIMEOUT_S}s")


class BackupGroups(unittest.TestCase):
    def setUp(self) -> None:
        self.early, self.late = guests()
        self.wait_until_idle()
        self.earlier_backups = {it["id"] for it in items("backup list")}
        for guest in guests():
            guest.forget_switches()
        self.late.block_close(True)
        self.addCleanup(self.late.block_close, False)

    def wait_until_idle(self) -> None:
        # The merge of a superseded checkpoint is ordered after the backup has ended, and switches the disks again.
        until("each VM has only its last checkpoint", lambda: all(count_snapshots(it) <= 1 for it in ("early", "late")))
        until("all jobs have ended", lambda: not items("job list"))
        until("both guests have their disks open", lambda: all(it.state() == "open" for it in guests()))
        # A restarted hostd may reopen the disks before the log shows that its host is back.
        until("all hosts are up", lambda: all(it["status"] == "Up" for it in items("host list")))

    def wait_until_only_early_has_closed(self) -> None:
        until("`early` has closed its disks", lambda: "closed_at" in self.early.first_switch())
        until("`late` is closing its disks", lambda: self.late.state() == "closing")

    def wait_until_early_has_reopened(self) -> None:
        until("`early` has reopened its disks", lambda: "reopened_at" in self.early.first_switch())

    def new_backups(self) -> list[dict[str, Any]]:
        return [it for it in items("backup list") if it["id"] not in self.earlier_backups]

    def assert_one_complete_group(self) -> None:
        backups = self.new_backups()
        self.assertCountEqual([it["vm"] for it in backups], ["early", "late"])
        first, second = backups
        self.assertEqual((first["at"], first["group"]), (second["at"], second["group"]))
        self.assertEqual(first["group"]["size"], 2)

    def assert_recovery_from_failed_group(self) -> None:
        self.wait_until_idle()
        self.assertIn("reopened_at", self.late.first_switch())
        self.assertEqual(self.new_backups(), [])
        start_backup(GROUP).result()
        self.assert_one_complete_group()

    def test_no_guest_reopens_its_disks_before_all_have_closed(self) -> None:
        backup = start_backup(GROUP)
        self.wait_until_only_early_has_closed()
        # A correct barrier causes no event, so only elapsed time can show that it holds.
        deadline = self.early.first_switch()["closed_at"] + OBSERVATION_S
        until("the observation ends", lambda: self.early.state() != "closed" or time.monotonic() > deadline)
        self.late.block_close(False)
        backup.result()
        self.wait_until_idle()
        early, late = self.early.first_switch(), self.late.first_switch()
        self.assertLess(early["closed_at"], late["closed_at"])
        self.assertLess(late["closed_at"], early["reopened_at"])
        self.assert_one_complete_group()

    def test_without_a_group_a_guest_reopens_its_disks_while_the_other_is_closing(self) -> None:
        backups = [start_backup("late")]
        until("`late` is closing its disks", lambda: self.late.state() == "closing")
        backups.append(start_backup("early"))
        self.wait_until_early_has_reopened()
        self.late.block_close(False)
        for backup in backups:
            backup.result()
        self.assertLess(self.early.first_switch()["reopened_at"], self.late.first_switch()["closed_at"])
        self.assertEqual([it.get("group") for it in self.new_backups()], [None, None])

    def test_a_late_guest_fails_the_group_and_is_named(self) -> None:
        backup = start_backup(GROUP)
        self.wait_until_only_early_has_closed()
        self.assertRaisesRegex(AssertionError, LATE_ERROR, backup.result)
        self.wait_until_early_has_reopened()
        self.late.block_close(False)
        self.assert_recovery_from_failed_group()

    def test_a_killed_hostd_leaves_no_disks_closed(self) -> None:
        backup = start_backup(GROUP)
        self.wait_until_only_early_has_closed()
        site().kill_hostd(self.late.host)
        try:
            self.late.block_close(False)
            self.assertRaisesRegex(AssertionError, LATE_ERROR, backup.result)
            self.wait_until_early_has_reopened()
        finally:
            site().start_hostd(self.late.host)
        self.assert_recovery_from_failed_group()
