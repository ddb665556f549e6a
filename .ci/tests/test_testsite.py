"""Tests tools/tests/testsite.py with a stub in place of hostd."""

import os
import select
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tools/tests"))
import testsite

# The guest has its own session, as a real one does, and reports its process id through a FIFO.
HOSTD = """#!/bin/bash
setsid bash -c 'exec -a vmm bash -c "echo \\$\\$ >$0; kill -STOP \\$\\$" "$0"' "${2%/*}/guest" &
exec sleep 600
"""


class TestSite(unittest.TestCase):
    def setUp(self) -> None:
        self.site = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.home = self.site / "n1"
        self.enterContext(mock.patch.dict(os.environ, QUORATE_PROGRAMS=str(self.site)))
        testsite.configure(str(self.home), "127.0.0.1")
        (self.site / "hostd").touch(0o755)

    def spawn(self, *command: object) -> subprocess.Popen[bytes]:
        process = self.enterContext(subprocess.Popen(list(map(str, command))))
        self.addCleanup(process.kill)
        return process

    def test_a_port_is_reserved_until_the_caller_closes_the_lock(self) -> None:
        # Port 0 can always be bound, so only the lock can reject it.
        script = "import testsite; testsite.PORTS = [0]; testsite.reserve_port()"
        options = {"cwd": Path(testsite.__file__).parent, "stderr": subprocess.DEVNULL}
        command = [sys.executable, "-Bc", script]
        with open(os.devnull, "w") as first, open(os.devnull, "w") as second:
            self.assertEqual(subprocess.call(command, stdin=first, **options), 0)
            self.assertEqual(subprocess.call(command, stdin=second, **options), 1)
            first.close()
            self.assertEqual(subprocess.call(command, stdin=second, **options), 0)

    def test_hostd_and_its_guest_end_with_their_owner(self) -> None:
        (self.site / "hostd").write_text(HOSTD)
        os.mkfifo(self.home / "guest")
        for hostd_exits_first in (False, True):
            owner = self.spawn("sleep", 600)
            hostd = self.spawn(testsite.__file__, "run", self.home, owner.pid)
            guest = os.pidfd_open(int((self.home / "guest").read_text()))
            self.addCleanup(os.close, guest)
            self.assertEqual(testsite.processes(str(self.site / "n")), [])
            if hostd_exits_first:
                hostd.kill()
                hostd.wait()
            owner.kill()
            self.assertEqual(hostd.wait(60), -testsite.SIGKILL)
            self.assertEqual(select.select([guest], [], [], 60)[0], [guest])
            # The reaper scans once more, and must not find the next guest.
            self.home = self.home.rename(f"{self.home}0")

    def test_waiting_fails_with_the_log_when_hostd_exits(self) -> None:
        (self.site / "hostd").write_text("#!/bin/sh\necho unknown key >&2\n")
        hostd = self.spawn(testsite.__file__, "run", self.home, os.getpid())
        with self.assertRaisesRegex(SystemExit, "hostd exited.*\nunknown key"):
            testsite.wait(str(self.home), hostd.pid)

    def test_the_most_specific_time_scale_wins(self) -> None:
        def scale() -> str | None:
            return testsite.hostd_environment(str(self.home)).get(testsite.TIME_SCALE_VARIABLE)

        for value, expected in (("", testsite.DEFAULT_TIME_SCALE), ("20", "20")):
            os.environ[testsite.TIME_SCALE_VARIABLE] = value
            self.assertEqual(scale(), expected)
        for directory, value in ((self.site, "30"), (self.home, "40"), (self.home, "")):
            (directory / "environment").write_text(f"{testsite.TIME_SCALE_VARIABLE}={value}\n")
            self.assertEqual(scale(), value or None)
