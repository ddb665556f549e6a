"""The build's shortcuts change no result. Each test runs cargo on a small workspace with our scripts."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MANIFEST = '[package]\nname = "sample"\nedition = "2024"\n[dependencies]\ncfg-if = "1"\n'


class Build(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def checkout(self, name, source, manifest=""):
        root = self.directory / name
        for directory in (".ci", ".cargo"):
            shutil.copytree(ROOT / directory, root / directory)
        files = {"Cargo.toml": MANIFEST + manifest, "common/workspace-hack/Cargo.toml": "", "src/main.rs": source}
        for path, text in (files | {"tests/empty.rs": ""}).items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_text(text)
            # Cargo takes a source that is older than an artifact for unchanged.
            os.utime(root / path, (1e9, 1e9))
        self.run_in(root, "cargo generate-lockfile").check_returncode()
        return root

    def run_in(self, root, command):
        environment = {**os.environ, "QUORATE_CACHE": str(self.directory / "cache"), "CARGO_NET_OFFLINE": "true"}
        return subprocess.run(command.split(), cwd=root, env=environment, capture_output=True, text=True, check=False)

    def build_and_run(self, word):
        """Returns the program's output, and whether its dependency was compiled."""
        root = self.checkout("checkout", f'fn main() {{ print!("{word}"); }}')
        self.run_in(root, ".ci/dependency-cache restore").check_returncode()
        build = self.run_in(root, ".ci/build-tests")
        self.assertEqual(build.returncode, 0, build.stderr)
        output = self.run_in(root, "target/debug/sample").stdout
        shutil.rmtree(root)
        return output, "cfg-if" in build.stderr

    def test_the_cache_supplies_dependencies_but_no_code_of_another_checkout(self):
        self.assertEqual(self.build_and_run("one"), ("one", True))
        self.assertEqual(self.build_and_run("two"), ("two", False))

    def test_a_damaged_cache_is_replaced(self):
        self.build_and_run("one")
        [archive] = self.directory.glob("cache/dependencies/*")
        archive.write_bytes(archive.read_bytes()[:-100])
        self.assertEqual(self.build_and_run("two"), ("two", True))
        self.assertEqual(self.build_and_run("three"), ("three", False))

    def test_a_warning_fails_the_tests_even_after_a_build_has_accepted_it(self):
        without_tests = '[[bin]]\nname = "sample"\npath = "src/main.rs"\ntest = false\n'
        cases = [
            ("needless_return", "fn main() { return; }", ""),
            ("needless_return", "fn main() { return; }", without_tests),
            ("dead_code", "fn main() {} fn unused() {} #[test] fn used() { unused() }", ""),
        ]
        for number, (lint, source, manifest) in enumerate(cases):
            root = self.checkout(str(number), source, manifest)
            self.run_in(root, "cargo build").check_returncode()
            build = self.run_in(root, ".ci/build-tests")
            self.assertEqual(build.returncode, 1, source)
            self.assertIn(lint, build.stderr)

    def test_the_tests_reuse_every_unit_of_the_demo_and_of_make_build(self):
        def units(*arguments):
            command = ["cargo", *arguments, "--workspace", "--profile=dev", "--unit-graph", "-Zunstable-options"]
            graph = subprocess.check_output(command, cwd=ROOT, env={**os.environ, "RUSTC_BOOTSTRAP": "1"})
            keys = ("pkg_id", "mode", "features", "profile")
            return {json.dumps([unit[key] for key in keys]) for unit in json.loads(graph)["units"]}

        tested = units("test")
        for selection in ("--bin=lab", "--bin=hostd", "--bins"):
            self.assertEqual(units("build", selection) - tested, set(), selection)
