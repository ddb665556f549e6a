"""The two sites. Each moves this process into a network namespace in which only its own hosts are reachable."""

import ctypes
import fcntl
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TESTSITE = REPOSITORY / "tools/tests/testsite.py"
HOSTS = ("host1", "host2", "host3")
API_PORT, OVIRT_PORT, VNC_PORT = 7443, 443, 5900
MEMORY_CAP_MIB = 512
VM = "web1"
SETUP_TIMEOUT_S = 300
CLONE_NEWNET = 0x4000_0000
LIBC = ctypes.CDLL(None, use_errno=True)


class SiteError(Exception):
    pass


def run(*command: object, timeout_s: int = SETUP_TIMEOUT_S) -> str:
    words = [str(it) for it in command]
    try:
        done = subprocess.run(words, input="", capture_output=True, text=True, timeout=timeout_s, check=False)
    except subprocess.TimeoutExpired as error:
        raise SiteError(f"`{shlex.join(words)}` did not exit within {timeout_s} s") from error
    if done.returncode != 0:
        raise SiteError(f"`{shlex.join(words)}` exited with {done.returncode}: {done.stderr.strip()}")
    return done.stdout.strip()


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline, cause = time.monotonic() + SETUP_TIMEOUT_S, ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (SiteError, OSError) as error:
            cause = f": {error}"
        time.sleep(1)
    raise SiteError(f"timed out waiting until {what}{cause}")


@dataclass(frozen=True)
class ProcessMemory:
    pid: int
    resident_mib: float
    anonymous_mib: float
    peak_mib: float


class Site(ABC):
    subnet: str
    # Defaults, per second.
    connect_rate: int
    tls_rate: int
    leader_retry_s: int = 0
    user_interval_s: float
    migration_skip_reason: str | None = None

    def __init__(self, programs: Path, addresses: int, cleanup: ExitStack) -> None:
        self.programs, self.cleanup = programs, cleanup
        self.directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="quorate-")))
        self.directory.chmod(0o755)
        self.ca_file, self.token_file = self.directory / "ca.pem", self.directory / "token"
        self.user_address = f"{self.subnet}.149"
        self.load_addresses = [f"{self.subnet}.{150 + it}" for it in range(addresses)]

    @abstractmethod
    def start(self) -> None:
        """Forms the site, defines the VM and writes `ca_file`. Only threads that start later are in the namespace."""

    @abstractmethod
    def root_cli(self, host: str, *arguments: str) -> str:
        """Runs the CLI on a host's local socket."""

    @abstractmethod
    def process_status(self, host: str) -> str:
        """Returns /proc/PID/status of hostd."""

    @abstractmethod
    def log_tail(self, host: str) -> str:
        """Returns the end of hostd's log."""

    def start_guest(self, host: str) -> None:
        # A starved host can miss the leader's probe before a start.
        start = ("vm", "start", VM, "--host", host, "--no-wait")
        wait_until("the start is accepted", lambda: self.root_cli(host, *start) is not None)
        wait_until("the guest runs", lambda: self.guest_host(host) == host)

    def guest_host(self, via: str) -> str | None:
        vm = json.loads(self.user_cli(via, "-o", "json", "vm", "show", VM))["item"]
        return vm["host_name"] if vm["status"] == "Up" and not vm["migration"] else None

    def user_cli(self, host: str, *arguments: str) -> str:
        server = f"https://{self.address(host)}:{API_PORT}"
        credentials = ("--ca", self.ca_file, "--token-file", self.token_file)
        return run(self.programs / "quorate", "--server", server, *credentials, *arguments)

    def address(self, host: str) -> str:
        return f"{self.subnet}.{HOSTS.index(host) + 1}"

    def ovirt_settings(self, host: str) -> str:
        return f'\n[ovirt]\nlisten = "{self.address(host)}:{OVIRT_PORT}"\nvnc_port = {VNC_PORT}'

    def tls_context(self, alpn: str) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca_file)
        context.set_alpn_protocols([alpn])
        return context

    def memory(self, host: str) -> ProcessMemory:
        fields = dict(re.findall(r"^(\w+):\s+(\d+)", self.process_status(host), re.MULTILINE))
        if "VmRSS" not in fields:
            raise SiteError(f"hostd on {host} has exited, or was killed at the cap of {MEMORY_CAP_MIB} MiB")
        return ProcessMemory(int(fields["Pid"]), *(int(fields[it]) / 1024 for it in ("VmRSS", "RssAnon", "VmHWM")))


class LoopbackSite(Site):
    subnet, connect_rate, tls_rate, user_interval_s = "192.0.2", 500, 40, 0.1
    migration_skip_reason = None if os.access("/dev/kvm", os.R_OK | os.W_OK) else "/dev/kvm cannot be opened"

    def start(self) -> None:
        if LIBC.unshare(CLONE_NEWNET) != 0:
            raise SiteError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
        run("ip", "link", "set", "lo", "up")
        for address in (*map(self.address, HOSTS), self.user_address, *self.load_addresses):
            run("ip", "address", "add", f"{address}/32", "dev", "lo")
        os.environ.update(QUORATE_PROGRAMS=str(self.programs), QUORATE_TEST_TIME_SCALE="1")
        self.cleanup.callback(run, TESTSITE, "kill", self.directory)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        first = self.directory / HOSTS[0]
        for host in HOSTS:
            home = self.directory / host
            run(TESTSITE, "configure", home, f"{self.address(host)}:{API_PORT}", self.ovirt_settings(host))
            (home / "no-cgroups").touch()
            self.processes[host] = subprocess.Popen([TESTSITE, "run", home, str(os.getpid())])
            run(TESTSITE, "wait", home, self.processes[host].pid)
            run(TESTSITE, *(("init", home, "--no-network") if home == first else ("join", home, first)))
            threading.Thread(target=self.enforce_memory_cap, args=[host], daemon=True).start()
        shutil.copy(first / "data/identity/ca.pem", self.ca_file)
        kernel = self.directory / "images/kernel"
        kernel.parent.mkdir()
        shutil.copy(REPOSITORY / "jepsen/compat/guest", kernel)
        self.root_cli(HOSTS[0], "vm", "create", VM, "--vcpus", "1", "--memory", "128MiB", "--kernel", str(kernel))

    def enforce_memory_cap(self, host: str) -> None:
        """Acts as the OOM killer, because a container may have no memory controller to delegate."""
        try:
            while self.memory(host).peak_mib <= MEMORY_CAP_MIB:
                time.sleep(0.2)
        except (SiteError, OSError):
            return
        self.processes[host].kill()

    def root_cli(self, host: str, *arguments: str) -> str:
        return run(self.programs / "quorate", "--socket", self.directory / host / "run/hostd.sock", *arguments)

    def process_status(self, host: str) -> str:
        return Path(f"/proc/{self.processes[host].pid}/status").read_text()

    def log_tail(self, host: str) -> str:
        return run("tail", "-n", "20", self.directory / host / "log")


class LabSite(Site):
    # A migration leaves an emulated host too little CPU time for 100 connections a second.
    subnet, connect_rate, tls_rate, user_interval_s = "10.77.0", 25, 2, 1.0
    # As the CLI does. Even without load, an emulated host can stall for longer than a follower waits for the leader.
    leader_retry_s = 15
    # Shared with jepsen/lab/run-scenario, as is its lock, because two labs would starve each other.
    LAB_DIRECTORY = Path("/tmp/quorate-lab-test")
    # The first run downloads and builds the images.
    UP_TIMEOUT_S = 1800

    def lab(self, *arguments: object, timeout_s: int = SETUP_TIMEOUT_S) -> str:
        return run(self.programs / "lab", "--dir", self.LAB_DIRECTORY, *arguments, timeout_s=timeout_s)

    def shell(self, host: str, script: str) -> str:
        return self.lab("exec", host, "--timeout", 240, "--", "/bin/sh", "-ec", script)

    def start(self) -> None:
        self.boot()
        for host in HOSTS:
            self.configure(host)
        self.root_cli(HOSTS[0], "init", "--no-network", "--wait")
        for host in HOSTS[1:]:
            self.join(host)
        self.ca_file.write_text(self.shell(HOSTS[0], "cat /var/lib/quorate/identity/ca.pem") + "\n")
        # The guest of the lab's scenarios (jepsen/lab/src/scenario/guest.rs).
        images = "/usr/share/quorate/images"
        self.root_cli(
            HOSTS[0],
            *("vm", "create", VM, "--vcpus", "1", "--memory", "192MiB"),
            *("--kernel", f"{images}/guest-vmlinuz", "--initrd", f"{images}/guest-initrd.gz"),
            *("--cmdline", f"console=ttyS0 quiet mitigations=off cryptomgr.notests init_on_free=1 hostname={VM}"),
            *("--disk", "id=shared1,path=/dev/disk/by-id/virtio-shared1"),
        )

    def boot(self) -> None:
        fcntl.flock(self.cleanup.enter_context(self.LAB_DIRECTORY.with_suffix(".lock").open("w")), fcntl.LOCK_EX)
        # A run that was killed leaves its lab up.
        self.lab("down")
        shutil.rmtree(self.LAB_DIRECTORY, ignore_errors=True)
        self.LAB_DIRECTORY.mkdir()
        (REPOSITORY / ".lab/cache").mkdir(parents=True, exist_ok=True)
        (self.LAB_DIRECTORY / "cache").symlink_to(REPOSITORY / ".lab/cache")
        self.cleanup.callback(self.lab, "down")
        self.lab("up", "--hosts", len(HOSTS), "--cpus", 1, "--timeout", 480, timeout_s=self.UP_TIMEOUT_S)
        name = json.loads((self.LAB_DIRECTORY / "state.json").read_text())["config"]["netns"]
        with open(f"/run/netns/{name}", "rb") as namespace:
            if LIBC.setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise SiteError(f"cannot enter the network namespace {name}: {os.strerror(ctypes.get_errno())}")
        for address in (self.user_address, *self.load_addresses):
            run("ip", "address", "add", f"{address}/24", "dev", "br0")

    def configure(self, host: str) -> None:
        self.shell(
            host,
            f"""echo '{self.ovirt_settings(host)}' >>/etc/quorate/hostd.toml
            /sbin/service hostd restart""",
        )
        wait_until(f"hostd on {host} responds", lambda: self.root_cli(host, "-o", "json", "status"))
        self.shell(host, f"echo {MEMORY_CAP_MIB << 20} >/sys/fs/cgroup/hostd/memory.max")

    def join(self, host: str) -> None:
        token = self.root_cli(HOSTS[0], "token", "create", "--ttl", "3h")
        try:
            self.root_cli(host, "join", token, "--no-wait")
        except SiteError as error:
            # On a slow machine the CLI times out while the join continues.
            if "the request timed out" not in str(error):
                raise
        wait_until(f"{host} has joined", lambda: self.root_cli(host, "host", "list"))

    def start_guest(self, host: str) -> None:
        super().start_guest(host)
        console = self.LAB_DIRECTORY / f"console-{host}.jsonl"
        wait_until("the guest has booted", lambda: b"quorate-guest up" in console.read_bytes())

    def root_cli(self, host: str, *arguments: str) -> str:
        return self.shell(host, shlex.join(["/usr/bin/quorate", *arguments]))

    def process_status(self, host: str) -> str:
        return self.shell(host, "cat /proc/$(cat /run/service/hostd/pid)/status")

    def log_tail(self, host: str) -> str:
        return self.lab("exec", host, "--timeout", 20, "--", "/bin/sh", "-c", "tail -n 20 /var/log/hostd.log")
