#!/usr/bin/python3 -IS
"""Runs the hosts of a test site, for the test harnesses in every language. See docs/development/testing.md.

    testsite.py reserve-port                       print a port, which is reserved while standard input stays open
    testsite.py configure HOME ADDRESS [SETTINGS]  write HOME/hostd.toml and print the address; port 0 reserves one
    testsite.py run HOME OWNER_PID                 become hostd; the host's processes are killed when the owner exits
    testsite.py wait HOME PID                      wait until the API responds; fail if the process exits
    testsite.py init HOME [OPTION...]              create a site and wait until the host is up
    testsite.py join HOME MEMBER_HOME              join a member's site and wait until the host is up
    testsite.py kill DIRECTORY                     kill the processes of a host, or of all hosts of a site

HOME is the absolute path SITE/NAME of a host's directory. $QUORATE_PROGRAMS is the directory of the binaries.
"""

# This program runs several times for each host of each test. It therefore bypasses a pyenv shim and site-packages, and
# does not import argparse, pathlib, socket or subprocess, which together would triple its start time.
import _socket
import fcntl
import os
import select
import struct
import sys
import time

TIME_SCALE_VARIABLE = "QUORATE_TEST_TIME_SCALE"
DEFAULT_TIME_SCALE = "4"
READY_TIMEOUT_S = 120
POLL_INTERVAL_S = 0.02
# Below the ephemeral range, so the kernel assigns none of them while a host is down.
PORTS = range(20_000, 30_000)
HOST_PROGRAMS = {"hostd", "vmm", "quorate-netd", "quorate-backup"}
SIGKILL = 9
# A host with plenty of available memory, on which KSM is stopped.
MEMORY_FILES = {
    "meminfo": "MemTotal: 16777216 kB\nMemAvailable: 12582912 kB",
    "ksm/run": "0",
    "ksm/pages_sharing": "0",
    "ksm/pages_to_scan": "100",
    "ksm/sleep_millisecs": "20",
}
MOUNTS = """
if [ -e "$0/no-cgroups" ]; then
    for it in /sys/fs/cgroup /run/systemd; do [ ! -d $it ] || mount -t tmpfs none $it; done
fi
if [ -e "$0/fake-vmm" ]; then
    # hostd only checks that /dev/kvm opens.
    mount --rbind /dev /media; mount -t tmpfs none /dev; ln -s /media/* /dev; rm -f /dev/kvm; touch /dev/kvm
fi
[ ! -e "$0/boot_id" ] || mount --bind "$0/boot_id" /proc/sys/kernel/random/boot_id
[ ! -e "$0/own-images" ] || mount --bind "$0/own-images" "$0/../images"
exec "$@"
"""


def read(path: str) -> str:
    """Returns an empty string if the file does not exist."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except FileNotFoundError:
        return ""


def assignments(text: str) -> dict[str, str]:
    """Parses an environment file, or the keys before the first table of a TOML file."""
    lines = f"\n{text}".partition("\n[")[0].splitlines()
    return {key.strip(): value.strip() for key, value in (line.split("=", 1) for line in lines if "=" in line)}


def setting(home: str, key: str) -> str:
    return assignments(read(f"{home}/hostd.toml"))[key].strip("\"'")


def socket_path(home: str) -> str:
    return f"{setting(home, 'run_dir')}/hostd.sock"


def program(name: str) -> str:
    return f"{os.environ['QUORATE_PROGRAMS']}/{name}"


def reserve_port() -> int:
    """Locks the port's byte of standard input, which must be /dev/null, newly opened for writing.

    An open file description lock lasts until the caller closes its copy or exits, and all users can lock /dev/null.
    """
    if not os.path.samestat(os.fstat(0), os.stat(os.devnull)) or not fcntl.fcntl(0, fcntl.F_GETFL) & os.O_ACCMODE:
        sys.exit("cannot reserve a port: open /dev/null for writing and pass it as standard input")
    for _ in range(1000):
        port = PORTS[int.from_bytes(os.urandom(4), "big") % len(PORTS)]
        try:
            fcntl.fcntl(0, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, port, 1, 0))
            # Programs other than tests do not take the lock.
            for kind in (_socket.SOCK_STREAM, _socket.SOCK_DGRAM):
                _socket.socket(_socket.AF_INET, kind).bind(("127.0.0.1", port))
        except OSError:
            continue
        return port
    sys.exit(f"no port from {PORTS[0]} to {PORTS[-1]} is free; check that the loopback interface is up")


def configure(home: str, address: str, settings: str = "") -> str:
    """A key in `settings` replaces its default. Every release must accept the defaults."""
    site, name = os.path.split(home)
    if address.endswith(":0"):
        address = f"{address.removesuffix(':0')}:{reserve_port()}"
    vmm = f"{home}/fake-vmm" if os.path.exists(f"{home}/fake-vmm") else program("vmm")
    defaults = {
        "name": f'"{name}"',
        "address": f'"{address}"',
        "data_dir": f'"{home}/data"',
        "run_dir": f'"{home}/run"',
        "allowed_paths": f'["{site}/images"]',
        "vmm": f'"{vmm}"',
        "reserved_memory_mib": "256",
    }
    lines = [f"{key} = {value}" for key, value in defaults.items() if key not in assignments(settings)]
    os.makedirs(f"{home}/run", exist_ok=True)
    with open(f"{home}/hostd.toml", "w") as file:
        print(*lines, settings, sep="\n", file=file)
    return address


def hostd_environment(home: str) -> dict[str, str]:
    variables = {
        TIME_SCALE_VARIABLE: os.environ.get(TIME_SCALE_VARIABLE) or DEFAULT_TIME_SCALE,
        # No test may change the KSM settings of the machine.
        "QUORATE_TEST_MEMORY_DIR": f"{home}/memory",
    }
    if os.path.exists(f"{home}/faults"):
        variables["QUORATE_TEST_TASK_FAULTS"] = f"{home}/faults"
    for directory in (os.path.dirname(home), home):
        variables |= assignments(read(f"{directory}/environment"))
    return {name: value for name, value in (os.environ | variables).items() if variables.get(name) != ""}


def create_memory_files(home: str) -> None:
    """Leaves an existing directory alone, because a test may have changed or deleted its files."""
    if os.path.exists(f"{home}/memory"):
        return
    os.makedirs(f"{home}/memory/ksm")
    for name, content in MEMORY_FILES.items():
        with open(f"{home}/memory/{name}", "w") as file:
            print(content, file=file)


def run(home: str, owner_pid: int) -> None:
    """hostd keeps the process id, so the caller can signal it and read its exit status."""
    log = os.open(f"{home}/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    for target, source in enumerate((os.open(os.devnull, os.O_RDONLY), log, log)):
        os.dup2(source, target)
    start_reaper(home, owner_pid)
    create_memory_files(home)
    # A child of the previous hostd holds the lock between its fork and its exec.
    if os.path.exists(lock_path := f"{setting(home, 'data_dir')}/hostd.lock"):
        with open(lock_path) as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
    command = [program("hostd"), "--config", f"{home}/hostd.toml"]
    if any(os.path.exists(f"{home}/{it}") for it in ("no-cgroups", "boot_id", "fake-vmm", "own-images")):
        command = ["unshare", "--mount", "sh", "-ec", MOUNTS, home, *command]
    # Python ignores these signals, and hostd would inherit that.
    os.execve("/usr/bin/env", ["env", "--default-signal=PIPE,XFSZ", *command], hostd_environment(home))


def start_reaper(home: str, owner_pid: int) -> None:
    """Forks a process that kills the host when its owner exits, even if the owner is killed.

    PR_SET_PDEATHSIG would miss the guests, and would fire when the thread that started hostd ends.
    """
    hostd_pid = os.getpid()
    owner, hostd = os.pidfd_open(owner_pid), os.pidfd_open(hostd_pid)
    if child := os.fork():
        os.waitpid(child, 0)
        return
    # A test runner kills the process group of a test that times out. The second fork leaves hostd without a child.
    os.setsid()
    if os.fork() == 0:
        os.chdir("/")
        if hostd not in select.select([owner, hostd], [], [])[0]:
            kill_process(hostd_pid)
        # Guests must survive a restart of hostd.
        if processes(home):
            select.select([owner], [], [])
            kill(home)
    os._exit(0)


def processes(directory: str) -> list[int]:
    """The Quorate processes with an argument below `directory`. A backup worker has none, but logs there."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            arguments = read(f"/proc/{pid}/cmdline").split("\0")
            # The first argument of a fake VMM is its interpreter.
            is_fake_vmm = any(it.endswith("/fake-vmm") for it in arguments[1:3])
            if (is_fake_vmm or os.path.basename(arguments[0]) in HOST_PROGRAMS) and (
                any(it.rpartition("=")[2].startswith(f"{directory}/") for it in arguments[1:])
                or os.readlink(f"/proc/{pid}/fd/2").startswith(f"{directory}/")
            ):
                found.append(int(pid))
        except OSError:
            # The process has exited, or belongs to another user.
            continue
    return found


def kill_process(pid: int) -> None:
    try:
        os.kill(pid, SIGKILL)
    except ProcessLookupError:
        pass


def kill(directory: str) -> None:
    # A hostd can launch a guest between the scan and the signal.
    killed: set[int] = set()
    while found := set(processes(directory)) - killed:
        for pid in found:
            kill_process(pid)
        killed |= found


def responds(path: str) -> bool:
    connection = _socket.socket(_socket.AF_UNIX)
    connection.settimeout(READY_TIMEOUT_S)
    try:
        connection.connect(path)
        connection.sendall(b"GET /v1/status HTTP/1.1\r\nHost: hostd\r\nConnection: close\r\n\r\n")
        return connection.recv(1 << 16).startswith(b"HTTP/1.1 200")
    except OSError:
        return False
    finally:
        connection.close()


def wait(home: str, pid: int) -> None:
    path, deadline = socket_path(home), time.monotonic() + READY_TIMEOUT_S
    try:
        hostd = os.pidfd_open(pid)
        while time.monotonic() < deadline:
            if responds(path):
                return
            if select.select([hostd], [], [], POLL_INTERVAL_S)[0]:
                raise ProcessLookupError
        cause = f"did not respond within {READY_TIMEOUT_S} s"
    except ProcessLookupError:
        cause = "exited"
    sys.exit("\n".join([f"hostd {cause}; see {home}/log, which ends with:", *read(f"{home}/log").splitlines()[-5:]]))


def quorate(home: str, *arguments: str) -> str:
    """Returns the output of a CLI command. Its error output appears only if it fails."""
    command = [program("quorate"), "--socket", socket_path(home), *arguments]
    files = [os.memfd_create(name) for name in ("stdout", "stderr")]
    redirections = [(os.POSIX_SPAWN_DUP2, file, target) for target, file in enumerate(files, 1)]
    _, status = os.waitpid(os.posix_spawn(command[0], command, os.environ, file_actions=redirections), 0)
    output, errors = (read(f"/proc/self/fd/{file}").strip() for file in files)
    if status != 0:
        sys.exit(f"`quorate {arguments[0]}` failed on {home}: {errors}")
    return output


def main() -> None:
    match sys.argv[1:]:
        case ["reserve-port"]:
            print(reserve_port())
        case [_, directory, *_] if not os.path.isabs(directory):
            sys.exit(f"the directory {directory!r} is relative; pass an absolute path")
        case ["configure", home, address, *settings]:
            print(configure(home, address, "\n".join(settings)))
        case ["run", home, owner_pid]:
            run(home, int(owner_pid))
        case ["wait", home, pid]:
            wait(home, int(pid))
        case ["init", home, *options]:
            quorate(home, "init", "--wait", *options)
        case ["join", home, member_home]:
            quorate(home, "join", "--wait", quorate(member_home, "token", "create"))
        case ["kill", directory]:
            kill(directory)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
