"""The table of long suites is complete, the rotation is fair, and the runner reports what happened."""

import os
import random
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / ".ci"))
from suite_plan import Suite, parse, rotation, runs_per_rotation

SUITES = parse((ROOT / ".ci/suites.toml").read_text())


class Table(unittest.TestCase):
    def test_every_lab_scenario_and_part_runs_somewhere(self):
        listed = {word for it in SUITES if "lab/run-scenario" in it.command for word in re.split("[ ,]", it.command)}
        listed.update(re.findall(r'run_scenario\("(.*)"\)', (ROOT / "jepsen/lab/tests/lab/scenarios.rs").read_text()))
        for arguments in (["?"], ["demo", "--parts", "?"]):
            command = [ROOT / "target/debug/lab", "show", *arguments]
            error = subprocess.run(command, capture_output=True, text=True, check=False).stderr
            names = set(re.search(r"possible values: ([^]]*)", error)[1].replace(",", " ").split())
            self.assertEqual(names - listed, set())

    def test_every_script_release_and_model_is_listed(self):
        scripts = [it for it in (ROOT / "jepsen").iterdir() if it.is_file() and os.access(it, os.X_OK)]
        expected = [f"jepsen/{it.name} " for it in scripts if not it.suffix]
        expected += [f"build-release {it.parent.name}); jepsen/compat/upgrade" for it in ROOT.glob("jepsen/compat/*/client.sh")]
        expected += [f"target/debug jepsen/compat/{it.parents[1].name}" for it in ROOT.glob("jepsen/compat/*/answers/roles.json")]
        targets = re.findall(r"^([a-z]+-(?:model|sim)):", (ROOT / "Makefile").read_text(), re.MULTILINE)
        expected += [f"make {it}" for it in [*targets, "package", "semver", "fuzz "]]
        self.assertEqual([it for it in expected if not any(it in f"{suite.command} {suite.full}" for suite in SUITES)], [])

    def test_every_module_of_the_ovirt_tests_is_in_one_suite(self):
        listed = [word for it in SUITES if "ovirt/run" in it.command for word in it.command.split()[2:]]
        self.assertCountEqual(listed, [it.stem for it in ROOT.glob("tools/tests/ovirt/test_*.py")])

    def test_the_rotation_reaches_every_suite(self):
        listed = subprocess.check_output([ROOT / ".ci/suites", "list"], text=True)
        self.assertNotIn("not in the rotation", listed)

    def test_every_path_and_capability_exists(self):
        capabilities = runpy.run_path(str(ROOT / ".config/test-filter"))["requirements"]()
        self.assertEqual([it for suite in SUITES for it in suite.needs if it not in capabilities], [])
        self.assertEqual([it for suite in SUITES for it in suite.paths if not any(ROOT.glob(f"{it}*"))], [])


class Rotation(unittest.TestCase):
    def test_changed_suites_come_first_within_the_budget_and_every_suite_gets_a_turn(self):
        for seed in range(50):
            rng = random.Random(seed)
            durations = [rng.choice([None, rng.randint(1, 100), rng.randint(1, 900)]) for _ in range(20)]
            suites = [Suite(f"s{n}", "true", [f"s{n}/"], seconds=it) for n, it in enumerate(durations)]
            fitting = {it.name for it in suites if it.seconds and it.seconds <= 720}
            for changed in (set(), set(rng.sample(sorted(fitting), 3))):
                first = set()
                for turn in range(len(suites)):
                    chosen = rotation(suites, [f"{name}/file" for name in changed], [], turn, 720, 720)
                    names = [it.name for it in chosen]
                    left = 720 - sum(it.seconds for it in chosen)
                    self.assertGreaterEqual(left, 0)
                    self.assertTrue(all(it.seconds > left for it in suites if it.name in fitting - set(names)))
                    self.assertEqual(names, sorted(names, key=lambda name: name not in changed))
                    first.add(names[0])
                self.assertEqual(first, changed or fitting, seed)

    def test_changed_paths_in_every_run_starve_no_suite(self):
        for seed in range(30):
            rng = random.Random(seed)
            suites = [Suite(f"s{n}", "true", [f"s{n}/"], seconds=rng.randint(1, 900)) for n in range(30)]
            changed = [f"s{n}/file" for n in range(10)]
            history = []
            # One rotation until a suite is overdue, one until its turn, and a margin for the order of filling.
            window = 2 * runs_per_rotation(suites, 720) + 3
            for _ in range(3 * window):
                chosen = rotation(suites, changed, history, rng.randrange(1000), 720, 900)
                self.assertTrue(len(chosen) == 1 or sum(it.seconds for it in chosen) <= 720)
                history.append([it.name for it in chosen])
            self.assertIn(history[0][0], [f"s{n}" for n in range(10)])
            for start in range(2 * window):
                self.assertEqual(len(set().union(*history[start : start + window])), len(suites), (seed, start))


class Runner(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / ".ci", self.root / ".ci")
        (self.root / ".config").mkdir()
        self.write(".config/test-filter", "def requirements(): return {'with_kvm': (False, 'no KVM')}")
        self.write(".gitignore", "target\n")
        git = "git init -q; git add .; git -c user.name=test -c user.email=test@example.com commit -qm first"
        subprocess.run(["sh", "-ec", git], cwd=self.root, check=True)

    def write(self, name, text):
        (self.root / name).write_text(text)

    def table(self, more="", **commands):
        rows = (f"[{name}]\ncommand = '{command}'\npaths = []\n" for name, command in commands.items())
        self.write(".ci/suites.toml", "".join(rows) + more)

    def suites(self, *arguments):
        environment = {**os.environ, "QUORATE_CI_BASE": "", "QUORATE_CACHE": str(self.root / "target/cache")}
        command = [sys.executable, self.root / ".ci/suites", *arguments]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
        return done.returncode, done.stdout + done.stderr

    def test_a_run_repeats_only_what_has_not_passed_on_these_sources(self):
        self.table(a="printf a >>target/ran", b="printf b >>target/ran; test -e target/fixed")
        self.assertEqual(self.suites("run")[0], 1)
        self.write("target/fixed", "")
        self.assertEqual(self.suites("run")[0], 0)
        self.assertIn("2 passed, 0 failed", self.suites("run")[1])
        self.assertEqual((self.root / "target/ran").read_text(), "abb")
        self.write("new-source", "")
        self.suites("run")
        self.assertEqual((self.root / "target/ran").read_text(), "abbab")

    def test_concurrent_runs_keep_each_others_results(self):
        self.table(a=".ci/suites run b", b="printf b >>target/ran")
        self.assertEqual(self.suites("run", "a")[0], 0)
        self.assertIn("2 passed", self.suites("run")[1])
        self.assertEqual((self.root / "target/ran").read_text(), "b")

    def test_a_skipped_suite_has_a_reason_and_is_no_pass(self):
        self.table(a="echo skipped: no history; exit 77", b="false", more="needs = ['with_kvm']")
        code, output = self.suites("run")
        self.assertEqual(code, 0)
        self.assertRegex(output, r"a +skipped +\d+ +no history\nb +skipped +0 +no KVM\n.* 0 passed")

    def test_a_suite_that_was_stopped_is_no_pass(self):
        self.table(a="sleep infinity")
        code, output = self.suites("run", "--minutes", "0.01")
        self.assertEqual(code, 1)
        self.assertIn("0 passed, 0 failed, 0 skipped, 1 unfinished", output)

    def test_a_failure_fails_the_rotation_and_prints_its_output(self):
        self.table(a="echo the cause; false | cat", more="seconds = 1")
        code, output = self.suites("rotate")
        self.assertEqual(code, 1)
        self.assertIn("the cause", output)

    def test_rotations_of_one_commit_take_turns_but_repeat_a_failure(self):
        row = "[{0}]\ncommand = 'printf {0} >>target/ran; test -e target/fixed'\npaths = []\nseconds = 400\n"
        self.table(more="".join(map(row.format, "abc")))
        self.assertIn("a full rotation of 3 suites takes about 3 runs", self.suites("list")[1])
        self.assertEqual(self.suites("rotate")[0], 1)
        self.write("target/fixed", "")
        self.assertEqual([self.suites("rotate")[0] for _ in range(3)], [0, 0, 0])
        ran = (self.root / "target/ran").read_text()
        self.assertEqual((ran[0], sorted(ran[1:])), (ran[1], list("abc")))

    def test_a_longer_suite_waits_for_a_run_that_has_the_time(self):
        self.table(a="printf a >>target/ran", more="seconds = 1000")
        self.assertIn("they take too long: a", self.suites("rotate", "--longest", "16")[1])
        self.assertFalse((self.root / "target/ran").exists())
        self.assertIn("1 passed", self.suites("rotate", "--longest", "17")[1])

    def test_only_a_release_runs_a_suite_in_full(self):
        self.table(a="printf s >>target/ran", more="full = 'printf f >>target/ran'\nseconds = 1")
        for arguments in (["rotate"], ["run"], ["run"], ["run", "--short"]):
            self.assertEqual(self.suites(*arguments)[0], 0)
        self.assertEqual((self.root / "target/ran").read_text(), "sfs")

    def test_the_rotation_leaves_out_a_suite_that_every_run_has(self):
        self.table(a="false", more="is_in_every_run = true\nseconds = 1")
        code, output = self.suites("rotate")
        self.assertEqual(code, 0, output)
        self.assertIn("rotation of 0 suites", output)

    def test_the_tests_of_a_suite_run_there_and_not_for_each_commit(self):
        self.write(".ci/nextest", '#!/bin/sh\nprintf %s "$1" >target/ran')
        self.table(a="true", more="[slow]\ntests = 'test(/^a::/) or package(b)'\npaths = []")
        self.assertEqual(self.suites("filter"), (0, "all() and not (test(/^a::/) or package(b))\n"))
        self.assertEqual(self.suites("run", "slow")[0], 0)
        self.assertEqual((self.root / "target/ran").read_text(), "test(/^a::/) or package(b)")

    def test_a_mistyped_name_or_field_is_an_error(self):
        self.table(a="true")
        self.assertIn("no suite is named b", self.suites("run", "a", "b")[1])
        self.table(a="true", more="second = 1")
        self.assertIn("suite a has a missing or unknown field", self.suites("run")[1])
