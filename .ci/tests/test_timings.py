"""The timing wrappers pass a command's streams and exit code on, and tell computing from waiting."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
COMPUTE = "python3 -c 'import time\nwhile time.process_time() < 1.1: pass'"


class Timings(unittest.TestCase):
    def run_timed(self, script):
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / ".ci", root / ".ci")
        environment = {name: value for name, value in os.environ.items() if name != "QUORATE_TIMINGS"}
        command = [".ci/timings", "bash", "-c", script]
        return subprocess.run(command, cwd=root, env=environment, input="in", capture_output=True, text=True, check=False)

    def test_a_phase_keeps_its_streams_and_exit_code(self):
        done = self.run_timed(".ci/phase copy sh -c 'cat; echo error >&2; exit 3'")
        self.assertEqual((done.returncode, done.stdout[:2], done.stderr), (3, "in", "error\n"))
        self.assertIn("copy: FAILED", done.stdout)

    def test_phases_and_tests_have_the_cpu_time_of_their_processes(self):
        report = '<a><testcase classname="crate" name="busy" time="70"/></a>'
        test = f"env NEXTEST_BINARY_ID=crate NEXTEST_TEST_NAME=busy .ci/test-runner {COMPUTE}"
        done = self.run_timed(f".ci/phase idle true; .ci/phase busy {test}; echo '{report}' >target/timings/tests.xml")
        cpu = {name: seconds for seconds, name in re.findall(r"0:(\d\d)  ([a-z ]+)\n", done.stdout)}
        self.assertEqual(cpu, {"idle": "00", "busy": "01", "crate busy": "01"}, done.stdout + done.stderr)
