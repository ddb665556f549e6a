"""One site for all tests: three hosts on a private LAN. n1 has the storage domain and runs the VM `web`."""

import atexit
import functools
import ipaddress
import json
import os
import shlex
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

HERE = Path(__file__).resolve().parent
TESTSITE = HERE.parent / "testsite.py"
N1, N2, N3 = "10.0.0.1", "10.0.0.2", "10.0.0.3"
HOSTS = {N1: "n1", N2: "n2", N3: "n3"}
CLIENTS = ipaddress.ip_network("10.1.0.0/16")
V1_PORT, OVIRT_PORT, VNC_PORT = 7443, 443, 5900
TIMEOUT_S = 60
QUOTAS = {
    "anonymous_connections": 64,
    "anonymous_connections_per_address": 16,
    "connections_per_address": 8,
    "streams_per_caller": 16,
    # Only a quota or a revocation may close a connection on these hosts.
    "header_timeout_s": 3600,
    "body_timeout_s": 3600,
}
LIMITS = {
    N1: QUOTAS | {"connections": 120, "streams": 80},
    N2: QUOTAS,
    N3: {"header_timeout_s": 2, "body_timeout_s": 2, "writes_per_second": 1},
}
# So that a slow reader sees the end of a stream soon.
SMALL_BUFFERS = "for it in rmem wmem; do echo 4096 131072 131072 >/proc/sys/net/ipv4/tcp_$it; done"
T = TypeVar("T")


def sh(lines: str) -> str:
    done = subprocess.run(["sh", "-ec", lines], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{lines}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def until(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)
    return result


def print_table(rows: list[list[str]]) -> None:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    print("", *(" | ".join(map(str.ljust, row, widths)).rstrip() for row in rows), sep="\n", file=sys.stderr)


class Site:
    def __init__(self) -> None:
        assert os.getppid() == 1, "start the tests with tools/tests/admission/run"
        self.dir = Path(tempfile.mkdtemp(prefix="quorate-"))
        self.hostds: dict[str, subprocess.Popen[bytes]] = {}
        atexit.register(self.close)
        sh(f"""cd {self.dir}; chmod 755 .; mkdir -p data /run/netns
            mount -t tmpfs none /run/netns; ip link set lo up; ip route add local {CLIENTS} dev lo; {SMALL_BUFFERS}
            ip link add lan address 02:00:00:00:00:99 up type bridge; ip address add 10.0.0.254/24 dev lan""")
        for address, name in HOSTS.items():
            sh(f"""ip netns add {name}; ip link add {name} up master lan type veth peer eth0 netns {name}
                ip netns exec {name} sh -ec 'ip link set lo up; ip link set eth0 up; {SMALL_BUFFERS}
                    ip address add {address}/24 dev eth0; ip route add {CLIENTS} via 10.0.0.254'""")
            try:
                self.start(address, ["[limits]", *(f"{key} = {value}" for key, value in LIMITS[address].items())])
            except AssertionError:
                # A release without these settings should fail at the tests' assertions.
                if "unknown field `limits`" not in (self.dir / name / "log").read_text():
                    raise
                self.start(address, [])
        self.testsite("init", "n1", "--no-network")
        for name in ("n2", "n3"):
            self.testsite("join", name, self.dir / "n1")
        self.cli(f"storage add data --path {self.dir}/data")
        self.cli("disk create source --size 1GiB --storage data")
        self.cli("network create default --subnet 10.9.0.0/24 --encrypt off")
        hardware = "--firmware bios --memory 64MiB --vcpus 1 --cpu host --nic id=net,network=default"
        self.cli(f"vm create web {hardware} --size 1MiB --storage data")
        self.cli("vm start web --host n1 --wait")
        self.vm: str = self.show("vm show web")["id"]
        self.cli("user create admin")
        self.cli("role grant admin --user admin")
        self.token = self.cli("user token admin")
        self.tls = ssl.create_default_context(cafile=self.dir / "n1/data/identity/ca.pem")

    def start(self, address: str, limits: list[str]) -> None:
        name = HOSTS[address]
        ovirt = ["[ovirt]", f"listen = '{address}:{OVIRT_PORT}'", f"vnc_port = {VNC_PORT}"]
        sh(f"cd {self.dir}; install -D -m 755 {HERE}/fake_vmm.py {name}/fake-vmm; touch {name}/no-cgroups")
        self.testsite("configure", name, f"{address}:{V1_PORT}", *ovirt, *limits)
        self.start_hostd(name)

    def start_hostd(self, name: str) -> None:
        hostd = subprocess.Popen(["ip", "netns", "exec", name, TESTSITE, "run", self.dir / name, str(os.getpid())])
        self.hostds[name] = hostd
        self.testsite("wait", name, hostd.pid)

    def kill_hostd(self, name: str) -> None:
        """The host's guests keep running."""
        self.hostds[name].kill()
        self.hostds[name].wait()

    def close(self) -> None:
        self.testsite("kill", ".")
        shutil.rmtree(self.dir, ignore_errors=True)

    def testsite(self, subcommand: str, name: str, *arguments: object) -> None:
        sh(shlex.join(map(str, [TESTSITE, subcommand, self.dir / name, *arguments])))

    def cli(self, line: str) -> str:
        return sh(f'"$QUORATE_PROGRAMS/quorate" --socket {self.dir}/n1/run/hostd.sock {line}')

    def show(self, line: str) -> Any:
        return json.loads(self.cli(f"-o json {line}"))["item"]


site = functools.cache(Site)
