#!/usr/bin/env python3
"""run.py PROGRAMS [TEST...]: tests `quorate init`, `join` and `host add` on bare hosts.

hostd, the remote scripts and the package managers are real. ssh, systemctl and the firewalls are stand-ins. Everything
runs in private network, mount and PID namespaces, which needs root.
"""

import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from machines import Machine, build_deb, build_rpm

PROGRAMS = Path(sys.argv[1]).resolve()
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
SKIPPED = 77


class HostAdd(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp(dir=os.environ["TEST_DIRECTORY"]))
        self.deb = build_deb(self.directory / "deb", PROGRAMS)
        self.first = self.machine(f"dpkg -i {self.deb}")
        # Such as `kvm`, on a machine without it.
        checks = json.loads(self.first.run("quorate host check -o json").stdout)["checks"]
        self.ignored = " ".join(f"--ignore-check {it['name']}" for it in checks if it["status"] == "failed")
        self.first.sh("quorate init --no-network --wait")

    def machine(self, setup: str = "") -> Machine:
        machine = Machine(self.directory)
        self.addCleanup(machine.run, 'kill -9 "$(cat /run/hostd.pid)"')
        machine.sh(setup)
        return machine

    def add(self, *machines: Machine, options: str | None = None) -> str:
        options = f"--package {self.deb}" if options is None else options
        return f"quorate host add {' '.join(f'root@{it.name}' for it in machines)} {self.ignored} {options}"

    def valid_tokens(self) -> int:
        tokens = json.loads(self.first.sh("quorate token list -o json"))["items"]
        return sum(it["status"] == "valid" and it["purpose"] == "join" for it in tokens)

    def assert_member(self, machine: Machine, port: int = 7443) -> None:
        hosts = json.loads(self.first.sh("quorate host list -o json"))["items"]
        found = [(it["address"], it["status"]) for it in hosts if it["name"] == machine.name]
        if found != [(f"{machine.address}:{port}", "Up")]:
            logs = "".join(it.sh("tail -n 30 /run/hostd.log") for it in (self.first, machine))
            self.fail(f"the site lists {machine.name} as {found}:\n{logs}{self.first.sh('quorate events')}")
        self.assertEqual(self.valid_tokens(), 0)
        self.assertEqual(machine.sh("ls -A /etc/quorate"), "hostd.toml\n")
        machine.sh("systemctl is-enabled hostd.service; test ! -e /var/cache/quorate-host-add")
        self.assertEqual(machine.run("grep -rlF qrt1. /var /run /etc/quorate").stdout, "")

    def assert_rejected(self, cause: str, *machines: Machine, options: str | None = None) -> None:
        before = [it.snapshot() for it in machines]
        result = self.first.run(self.add(*machines, options=options))
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertIn(cause, result.stderr)
        self.assertEqual([it.snapshot() for it in machines], before)
        self.assertEqual(self.valid_tokens(), 0)

    def test_two_hosts_are_added_once(self) -> None:
        both = [self.machine("touch /etc/firewalld-rules"), self.machine("touch /etc/ufw-rules")]
        before = [it.snapshot() for it in both]
        self.first.sh(f"{self.add(*both)} --dry-run")
        self.assertEqual([it.snapshot() for it in both], before)

        self.assertNotIn("qrt1.", self.first.sh(f"{self.add(*both)} 2>&1"))
        for machine in (self.first, *both):
            self.assert_member(machine)
        rule = "--zone=internal service=quorate\n"
        self.assertIn(f"--permanent {rule}{rule}", both[0].sh("cat /etc/firewalld-rules"))
        ports = [f"allow {it}" for it in ("7443/tcp", "7443/udp", "7444/udp", "7445/udp")]
        routes = ["route allow in on qnat+", "route allow out on qnat+"]
        self.assertEqual(both[1].sh("cat /etc/ufw-rules").splitlines(), ports + routes)

        before = [it.snapshot() for it in both]
        self.assertEqual(self.first.sh(self.add(*both)).count("nothing was changed"), 2)
        self.assertEqual([it.snapshot() for it in both], before)

    def test_the_package_comes_from_a_repository(self) -> None:
        machine, content = self.machine(), self.deb.read_bytes()
        self.assertIn("specify --package", self.first.run(self.add(machine, options="")).stderr)
        index = f"Filename: ./{self.deb.name}\nSize: {len(content)}\nSHA256: {hashlib.sha256(content).hexdigest()}\n"
        self.deb.with_name("Packages").write_text(machine.sh(f"dpkg-deb -f {self.deb}") + index)
        machine.sh(f"echo 'deb [trusted=yes] copy:{self.deb.parent} ./' >/etc/apt/sources.list")
        self.first.sh(self.add(machine, options=""))
        self.assert_member(machine)

    @unittest.skipUnless(shutil.which("dnf") and shutil.which("rpmbuild"), "needs dnf and rpmbuild")
    def test_enterprise_linux_gets_the_rpm(self) -> None:
        machine = self.machine("echo ID=rhel >/etc/os-release")
        self.assert_rejected("needs the .rpm", machine)
        self.first.sh(f"{self.add(machine)} --package {build_rpm(self.directory / 'rpm', PROGRAMS)}")
        self.assert_member(machine)
        machine.sh("rpm -q quorate")

    def test_a_failed_check_changes_no_host(self) -> None:
        good = self.machine()
        watchdog = "mkdir /etc/quorate; echo 'watchdog.device = \"/dev/missing\"' >/etc/quorate/hostd.toml"
        for cause, setup in [
            ("use --ignore-check watchdog", watchdog),
            (f"name {self.first.name} is taken", f"hostname {self.first.name}"),
            (f"is also named {good.name}", f"hostname {good.name}"),
            ("cannot reach the site", "ip link set eth0 down"),
            ("another site", f"dpkg -i {self.deb}; quorate init --no-network --wait"),
        ]:
            with self.subTest(cause):
                self.assert_rejected(cause, good, self.machine(setup))
        self.assert_rejected("same machine", good, good)
        self.assert_rejected("cannot get a root shell", good, options=f"--package {self.deb} missing")
        self.assert_rejected("cannot listen", good, options=f"--package {self.deb} --address 192.0.2.250")
        self.assert_rejected("next two ports", good, options=f"--package {self.deb} --address {good.address}:65535")
        self.assert_rejected('no check "kvmm"', good, options=f"--package {self.deb} --ignore-check kvmm --dry-run")
        truncated = self.directory / "truncated.deb"
        truncated.write_bytes(self.deb.read_bytes()[: self.deb.stat().st_size // 2])
        self.assert_rejected("copy or build it again", good, options=f"--package {truncated}")
        self.first.sh("umask 077; quorate token create --purpose operator >/var/root/token")
        server = f"--server https://{self.first.address}:7443 --ca /var/lib/quorate/identity/ca.pem"
        before = good.snapshot()
        self.assertIn("admin", self.first.run(f"{self.add(good)} {server} --token-file /var/root/token").stderr)
        self.assertEqual(good.snapshot(), before)
        self.assertNotIn("delete a token", self.first.sh("quorate events"))
        old_cli = self.directory / "quorate"
        old_cli.write_text('#!/bin/sh\n[ "$1" = --version ] || exit 2\necho quorate 0.3.0\n')
        old_cli.chmod(0o755)
        old = build_deb(self.directory / "old", self.directory)
        self.assert_rejected("0.3.0 is too old", good, options=f"--package {old}")

    def test_an_address_that_the_site_cannot_reach_is_rejected(self) -> None:
        machine = self.machine("ip address add 198.51.100.2/24 dev eth0")
        options = f"--package {self.deb} --address 198.51.100.2"
        self.assert_rejected("cannot reach the site from 198.51.100.2", machine, options=options)

    def test_a_closed_tcp_port_is_reported(self) -> None:
        rule = "table ip own { chain input { type filter hook input priority 0; tcp dport 7443 reject; }; }"
        machine = self.machine(f"nft '{rule}'")
        self.assertIn("need TCP connections", self.first.sh(f"{self.add(machine)} 2>&1"))
        machine.sh("nft flush ruleset")
        self.assertNotIn("need TCP connections", self.first.sh(f"{self.add(machine)} 2>&1"))

    def test_a_member_has_the_name_and_the_address_that_the_site_records(self) -> None:
        machine = self.machine()
        self.first.sh(self.add(machine))
        machine.sh('kill "$(cat /run/hostd.pid)"; dpkg --purge quorate')
        self.first.sh(self.add(machine))
        self.assert_member(machine)

        moved = machine.address.replace("192.0.2.", "192.0.2.1")
        machine.sh(f"ip address add {moved}/24 dev eth0")
        self.first.sh(f"quorate host set {machine.name} --rename kvm9 --address {moved}:7443")
        printed = self.first.sh(f"{self.add(machine)} --dry-run 2>&1")
        for text in (f"host kvm9 ({moved}:7443)", "`--host-name kvm9`", f"`--address {moved}:7443`"):
            self.assertIn(text, printed)
        printed = self.first.sh(f"{self.add(machine)} --host-name kvm9 --address {moved} 2>&1")
        self.assertNotIn("hostd.toml has", printed)
        self.assertIn(f"{moved}:7443", machine.sh("ss --listening --tcp --numeric"))

    def test_a_program_that_cannot_run_is_not_reported_as_ok(self) -> None:
        machine = self.machine(f"dpkg -i {self.deb}; rm -f /usr/bin/ss /usr/bin/swtpm; touch /usr/bin/swtpm")
        checks = {it["name"]: it for it in json.loads(machine.run("quorate host check -o json").stdout)["checks"]}
        for name, cause in (("socket-abort", "cannot run `ss`"), ("swtpm", "not executable")):
            self.assertEqual(checks[name]["status"], "warning")
            self.assertIn(cause, checks[name]["detail"])

    def test_an_interruption_at_each_step_is_completed(self) -> None:
        steps = ["receive", "unpack", "inspect", "check", "install_package", "configure", "join"]
        for interrupt in [*(f"{step},SIGKILL,after" for step in steps), "join,SIGKILL,before", "join,SIGINT,before"]:
            with self.subTest(interrupt):
                machine = self.machine()
                result = self.first.run(f"INTERRUPT={interrupt} {self.add(machine)} || echo $?")
                self.assertEqual(result.stdout, "137\n" if "SIGKILL" in interrupt else "1\n", result.stderr)
                if interrupt.endswith("before"):
                    self.assertEqual(self.valid_tokens(), int("SIGKILL" in interrupt))
                self.first.sh(self.add(machine))
                self.assert_member(machine)

    def test_a_partial_installation_is_completed(self) -> None:
        machine = self.machine(f"dpkg --unpack {self.deb}; touch /var/lib/dpkg/updates/0000")
        self.first.sh(self.add(machine))
        self.assert_member(machine)

    def test_a_join_that_only_the_site_recorded_is_completed(self) -> None:
        obstacle = "/var/lib/quorate/identity/ca.pem"
        machine = self.machine(f"mkdir -p {obstacle}")
        self.assertIn("ca.pem", self.first.run(self.add(machine)).stderr)
        self.first.sh(f"quorate host show {machine.name}")
        machine.sh(f"rmdir {obstacle}")
        self.first.sh(self.add(machine))
        self.assert_member(machine)

    def test_init_and_join_on_a_host_with_two_addresses(self) -> None:
        setup = f"dpkg -i {self.deb}; touch /etc/firewalld-rules; ip address add 198.51.100.1/24 dev eth0"
        machine = self.machine(setup)
        machine.sh(f"printf 'hosts\\n  sources: {machine.address}/24\\n' >/etc/firewalld-sources")
        before = machine.snapshot()
        error = machine.run("quorate init --no-network").stderr
        self.assertRegex(error, f"{machine.address} on eth0, 198.51.100.1 on eth0.*--address")
        self.assertEqual(machine.snapshot(), before)
        token = self.first.sh("quorate token create").strip()
        machine.sh(f"quorate join --wait --address {machine.address}:8443 {token}")
        self.assert_member(machine, 8443)
        self.assertIn("--zone=hosts port=8444/udp", machine.sh("cat /etc/firewalld-rules"))
        machine.sh("firewall-cmd --info-zone=quorate")

    def test_join_does_not_change_a_host_that_was_set_up_manually(self) -> None:
        machine = self.machine(f"dpkg -i {self.deb}; touch /etc/ufw-rules")
        config = f'name = "{machine.name}"\naddress = "{machine.address}"'
        machine.sh(f"echo '{config}' >/etc/quorate/hostd.toml; systemctl restart hostd.service")
        state = "cat /etc/ufw-rules /etc/quorate/hostd.toml /run/hostd.pid"
        before = machine.sh(state)
        self.assertIn("ufw allow 7443/tcp", machine.run("quorate host check -o json").stdout)
        printed = machine.sh(f"quorate join --wait {self.first.sh('quorate token create').strip()} 2>&1")
        self.assertIn("ufw allow 7443/tcp", printed)
        self.assertEqual(machine.sh(state), before)

    def test_a_failed_firewall_does_not_count_as_inactive(self) -> None:
        machine = self.machine(f"dpkg -i {self.deb}")
        for firewall, cause in (("ufw", "problem running ip6tables"), ("firewalld", "firewalld has failed")):
            machine.sh(f"touch /etc/{firewall}-rules /run/{firewall}-failed")
            result = machine.run("quorate init --no-network")
            self.assertEqual(result.returncode, 1, result.stderr)
            self.assertIn(cause, result.stderr)

    def test_init_changes_nothing_with_an_invalid_option(self) -> None:
        machine = self.machine(f"dpkg -i {self.deb}; touch /etc/ufw-rules")
        before = machine.snapshot()
        for option, cause in (("--name 'bad name'", "site name"), ("--address 0.0.0.0", "with --address")):
            self.assertIn(cause, machine.run(f"quorate init --no-network {option}").stderr)
            self.assertEqual(machine.snapshot(), before)

    def test_init_changes_nothing_without_systemd(self) -> None:
        machine = self.machine(f"dpkg -i {self.deb}; touch /etc/ufw-rules; rmdir /run/systemd/system")
        before = machine.snapshot()
        self.assertIn("systemd is not running", machine.run("quorate init --no-network --host-name kvm1").stderr)
        self.assertEqual(machine.snapshot(), before)


def main() -> int:
    if os.getpid() == 1 and "TEST_DIRECTORY" in os.environ:
        # The upper directory of an overlay cannot be on another overlay, as /tmp is in a container.
        subprocess.run(["mount", "-t", "tmpfs", "none", os.environ["TEST_DIRECTORY"]], check=True)
        unittest.main(argv=[sys.argv[0], "-v", *sys.argv[2:]], warnings="ignore")
    if subprocess.run([*NAMESPACES, "true"], check=False).returncode != 0:
        print("needs root, to create namespaces")
        return SKIPPED
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        command = [*NAMESPACES, sys.executable, "-B", *sys.argv]
        return subprocess.run(command, env=os.environ | {"TEST_DIRECTORY": directory}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
