"""The check of SECURITY.md rejects every claim that no running test holds."""

import runpy
import unittest
from pathlib import Path

CHECK = runpy.run_path(str(Path(__file__).resolve().parents[1] / "check-security-claims"))
SOURCE = "#[test]\nfn holds() {}\n#[test]\n#[ignore]\nfn ignored() {}\nfn helper() {}\n    def test_holds(self):"
POLICY = "| cannot | tests |\n|---|---|\n| use `sudo` | `holds`, `test_holds` |\n"


class Claims(unittest.TestCase):
    def test_only_claims_with_running_tests_pass(self) -> None:
        tests = CHECK["defined_tests"](SOURCE)
        self.assertEqual(CHECK["problems"](POLICY, tests), [])
        self.assertEqual(len(CHECK["problems"]("", tests)), 1)
        for line in ("| `holds` | |", "| a | `holds`, `gone` |", "| a | `ignored` |", "| a | `helper` |", "It cannot."):
            with self.subTest(line):
                self.assertEqual(len(CHECK["problems"](POLICY + line, tests)), 1)
