"""hostd processes, each in a network namespace on one bridge. `run` has already left the machine's namespaces."""

import fcntl
import os
import shutil
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from signal import SIGKILL

from findings import Finding

TESTSITE = Path(__file__).resolve().parents[2] / "tools/tests/testsite.py"
SITE = Path("/run/site")
IMAGES, DOMAINS, FILES = SITE / "images", SITE / "domains", SITE / "files"
HOSTS = ("h1", "h2", "h3")
API_PORT = 7443
ENCRYPTION_VARIABLE = "QUORATE_TEST_ENCRYPTION"
KVM_GET_API_VERSION = 0xAE00
# Late elections suit a loaded machine. Frequent snapshots make a returning host install one.
SETTINGS = """
[timers]
election_min_ms = 1500
election_max_ms = 3000
shutdown_ms = 5000
[raft]
snapshot_every_entries = 100
keep_behind_snapshot_entries = 10
[upgrade]
command = "true"
"""


def probe_kvm() -> bool:
    with suppress(OSError), open("/dev/kvm", "r+b", buffering=0) as device:
        return fcntl.ioctl(device, KVM_GET_API_VERSION) > 0
    return False


HAS_KVM = probe_kvm()


def execute(*command: object) -> str:
    return subprocess.run([str(it) for it in command], input="", stdout=subprocess.PIPE, text=True, check=True).stdout


def address(host: str) -> str:
    return f"192.0.2.{HOSTS.index(host) + 1}"


def command_lines() -> Iterator[list[str]]:
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            yield (path / "cmdline").read_text(errors="replace").split("\0")


class Hosts:
    def __init__(self, scratch: Path, cleanup: ExitStack, names: tuple[str, ...] = HOSTS) -> None:
        self.cleanup, self.names = cleanup, names
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # The mounts that pin overlay networks must survive a restart of hostd, so another process holds them.
        self.namespace_holders: dict[str, subprocess.Popen[bytes]] = {}
        self.log_offsets = dict.fromkeys(names, 0)
        self.create_directories(scratch)
        execute("ip", "link", "add", "lan", "address", "02:00:00:00:00:99", "up", "type", "bridge")
        cleanup.callback(execute, "ip", "link", "delete", "lan")
        execute("ip", "address", "add", "192.0.2.254/24", "dev", "lan")
        for host in names:
            cleanup.callback(self.power_off, host)
            self.boot(host)

    def create_directories(self, scratch: Path) -> None:
        SITE.mkdir(exist_ok=True)
        execute("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", SITE)
        self.cleanup.callback(execute, "umount", "--lazy", SITE)
        # Alignment and allocation need a real file system.
        for directory in (IMAGES, DOMAINS, FILES):
            directory.mkdir()
        execute("mount", "--bind", scratch, DOMAINS)
        # One tenant's domain has the most free space, so a choice that ignores owners picks it.
        (DOMAINS / "blue-store").mkdir()
        execute("mount", "-t", "tmpfs", "-o", "mode=755,size=100T", "tmpfs", DOMAINS / "blue-store")

    def connect(self, host: str) -> None:
        execute("ip", "netns", "add", host)
        execute("ip", "link", "add", host, "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", host)
        mac = f"02:00:00:00:01:0{HOSTS.index(host)}"
        for command in ("link set lo up", f"link set eth0 address {mac} up", f"addr add {address(host)}/24 dev eth0"):
            execute("ip", "-n", host, *command.split())

    def boot(self, host: str) -> None:
        self.power_on(host)
        self.start(host)

    def power_on(self, host: str) -> None:
        home = SITE / host
        shutil.rmtree(home / "run", ignore_errors=True)
        paths = f'allowed_paths = ["{IMAGES}", "{DOMAINS}/adopted"]'
        execute(TESTSITE, "configure", home, f"{address(host)}:{API_PORT}", paths, SETTINGS)
        (home / "boot").write_text(f"{uuid.uuid4()}\n")
        (home / "environment").write_text(f"QUORATE_TEST_COMMAND_SOCKET={home}/commands.sock\n")
        self.connect(host)
        # The new /sys of `ip netns exec` has no cgroups.
        script = f"mount --bind {home}/boot /proc/sys/kernel/random/boot_id; exec sleep infinity >&-"
        if "QUORATE_TEST_DM_CRYPT" in os.environ:
            # The emulator of dm-crypt lists the devices of this boot there.
            script = f"mount -t tmpfs tmpfs /sys/class/block; {script}"
        holder = subprocess.Popen(["ip", "netns", "exec", host, "sh", "-ec", script], stdout=subprocess.PIPE)
        assert holder.stdout
        holder.stdout.read()
        self.namespace_holders[host] = holder

    def enter(self, host: str) -> list[str]:
        """The prefix that runs a command on the host."""
        return ["nsenter", "--net", "--mount", f"--target={self.namespace_holders[host].pid}"]

    def start(self, host: str) -> None:
        process = subprocess.Popen([*self.enter(host), TESTSITE, "run", SITE / host, str(os.getpid())])
        self.processes[host] = process
        try:
            execute(TESTSITE, "wait", SITE / host, process.pid)
        except subprocess.CalledProcessError as error:
            raise Finding("hostd/start", f"hostd does not start on {host}") from error

    def stop(self, host: str, signal: int) -> None:
        if process := self.processes.pop(host, None):
            process.send_signal(signal)
            process.wait()

    def power_off(self, host: str) -> None:
        if not (holder := self.namespace_holders.pop(host, None)):
            return
        self.stop(host, SIGKILL)
        execute(TESTSITE, "kill", SITE / host)
        # Helpers such as qemu-img lose power too.
        for pid in execute("ip", "netns", "pids", host).split():
            with suppress(ProcessLookupError):
                os.kill(int(pid), SIGKILL)
        holder.wait()
        execute("ip", "link", "delete", host)
        execute("ip", "netns", "delete", host)

    def crashes(self) -> Iterator[Finding]:
        for host in self.names:
            with (SITE / host / "log").open(errors="replace") as log:
                log.seek(self.log_offsets[host])
                text = log.read()
                self.log_offsets[host] = log.tell()
            if (position := text.find("panicked")) >= 0:
                yield Finding("hostd/panic", f"{host}: {text[position : position + 400]}")
            process = self.processes.get(host)
            if process and process.poll() is not None and self.processes.get(host) is process:
                raise Finding("hostd/exit", f"hostd on {host} exited with {process.returncode}: {text[-400:]}")
