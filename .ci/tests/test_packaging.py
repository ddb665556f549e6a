"""The packaging scripts, with tiny stand-ins for the programs. hostd/packaging/tests has the long suites."""

import os
import re
import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGING = ROOT / "hostd/packaging"


def run(*words, check=True, **options):
    done = subprocess.run(words, capture_output=True, text=True, check=False, **options)
    assert not check or done.returncode == 0, done.stderr
    return done


def manual_builds():
    """The crates and the features in the manual's `cargo install` commands."""
    commands = run(PACKAGING / "tests/manual", "Without the package", "console").stdout
    lines = re.findall(r"cargo install .* --root programs (.*?)(?: --features (\S+))?$", commands, re.MULTILINE)
    crates = {crate for names, _ in lines for crate in names.split()}
    return crates, {f"{crate}/{feature}" for crate, feature in lines if feature}


def programs_of(crates):
    for member in tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]:
        manifest = tomllib.loads((ROOT / member / "Cargo.toml").read_text())
        if manifest["package"]["name"] in crates:
            yield from (target["name"] for target in manifest.get("bin", []))
            yield from (path.stem for path in (ROOT / member).glob("src/bin/*"))


def modes(root):
    return {str(path.relative_to(root)): path.lstat().st_mode for path in root.rglob("*")}


class Packaging(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.programs, self.host, self.out = (self.directory / name for name in ["programs", "host", "out"])
        self.programs.mkdir()
        for name in programs_of(manual_builds()[0]):
            shutil.copy("/bin/true", self.programs / name)

    def install(self, check=True):
        environment = os.environ | {"DESTDIR": str(self.host)}
        return run(PACKAGING / "install", self.programs, env=environment, umask=0o077, check=check)

    def test_the_manual_builds_what_make_packages(self):
        line = re.search(r"PACKAGED := .*", (ROOT / "Makefile").read_text())[0]
        packaged = set(re.findall(r" -p (\S+)", line)), set(re.findall(r"--features (\S+)", line))
        self.assertEqual(manual_builds(), packaged)

    def test_the_manual_installs_the_files_of_the_package(self):
        unpacked = self.directory / "unpacked"
        run("dpkg-deb", "--extract", run(PACKAGING / "package", self.programs, self.out).stdout.strip(), unpacked)
        for name in ["doc", "lintian"]:
            shutil.rmtree(unpacked / "usr/share" / name)
        for root in [unpacked, self.host]:
            run("install", "-D", "/dev/null", root / "etc/debian_version")
        self.install()
        self.assertEqual(modes(self.host), modes(unpacked))
        self.assertCountEqual(os.listdir(self.host / "usr/bin"), os.listdir(self.programs))
        for path in ["lib/firewalld/services/quorate.xml", "lib/udev/rules.d/56-quorate.rules", "share/quorate/installer"]:
            self.assertIn(f"usr/{path}", modes(self.host))

    def test_the_package_has_the_notices(self):
        notices, unpacked = self.directory / "notices", self.directory / "unpacked"
        notices.write_text("MIT License\n")
        deb = run(PACKAGING / "package", "--notices", notices, self.programs, self.out).stdout.strip()
        run("dpkg-deb", "--extract", deb, unpacked)
        self.assertEqual((unpacked / "usr/share/quorate/third-party-notices").read_text(), "MIT License\n")

    def test_the_udev_rule_runs_after_the_flags_are_reset_and_before_a_volume_is_scanned(self):
        self.install()
        rules = (self.host / "usr/lib/udev/rules.d").iterdir()
        names = [path.name for path in rules if 'ENV{DM_UDEV_DISABLE_DISK_RULES_FLAG}="1"' in path.read_text()]
        # The files of Debian's dmsetup and of EL's device-mapper.
        for reset, scan in [("55-dm.rules", "60-persistent-storage-dm.rules"), ("10-dm.rules", "13-dm-disk.rules")]:
            self.assertTrue(any(reset < name < scan for name in names), (reset, names))

    def test_an_upgrade_replaces_a_running_program_and_keeps_the_configuration(self):
        vmm, configuration = self.host / "usr/bin/vmm", self.host / "etc/quorate/hostd.toml"
        run("install", "-D", "/bin/cat", vmm)
        run("install", "-D", "/dev/null", configuration)
        configuration.write_text("edited")
        with subprocess.Popen(["cat"], executable=vmm, stdin=subprocess.PIPE):
            self.install()
        self.assertEqual(vmm.read_bytes(), (self.programs / "vmm").read_bytes())
        self.assertEqual(configuration.read_text(), "edited")

    def test_nothing_is_installed_if_a_program_is_missing(self):
        (self.programs / "quorate-backup").unlink()
        self.assertIn("has no program quorate-backup", self.install(check=False).stderr)
        self.assertFalse(self.host.exists())

    def test_the_ceiling_rejects_a_newer_program(self):
        # glibc 2.36 added arc4random.
        program = self.programs / "dwhd"
        run("gcc", "-x", "c", "-o", program, "-", input="unsigned arc4random(void); int main(void) { arc4random(); }")
        done = run(PACKAGING / "package", "--glibc", "2.34", self.programs, self.out, check=False)
        self.assertIn("dwhd needs glibc 2.36, above the ceiling of 2.34", done.stderr)
        self.assertEqual((done.returncode, os.listdir(self.out)), (1, []))
        for ceiling in ["2.36", "2.100", ""]:
            self.assertEqual(run(PACKAGING / "required-glibc", ceiling, program).stdout, "2.36\n")


if __name__ == "__main__":
    unittest.main()
