"""Stands in for `cryptsetup open`, `cryptsetup resize` and `dmsetup remove` on a kernel without dm-crypt.

The real cryptsetup unlocks the LUKS2 header. qemu-storage-daemon (QEMU 9.0 or later) encrypts the data with that volume
key and exports it through FUSE, and a loop device takes the place of the dm-crypt device. So the bytes on the domain are
those that dm-crypt would write. `run` has replaced /sys/class/block, where this program describes its devices.
"""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

CRYPTSETUP = "/sbin/cryptsetup"
DEVICES = Path("/sys/class/block")
STATE = Path("/usr/local/sbin")
SECRET = "secret,id=passphrase,data=mock"


def run(*command: str | Path, passphrase: bytes = b"") -> str:
    done = subprocess.run(command, input=passphrase, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        sys.exit(done.returncode)
    return done.stdout.decode().strip()


def find(name: str) -> Path:
    for entry in DEVICES.iterdir():
        with suppress(FileNotFoundError):
            if (entry / "dm/name").read_text() == name:
                return entry
    sys.exit(f"Device {name} not found.")


def luks_node(container: str, state: Path) -> dict[str, object]:
    """QEMU's options for the plain text of a volume. They need `--object SECRET`, and files in the new `state`."""
    key, header, export = state / "key", state / "header", state / "export"
    dump = (CRYPTSETUP, "luksDump", "--batch-mode", "--disable-locks", container)
    passphrase = sys.stdin.buffer.read().strip()
    run(*dump, "--dump-volume-key", "--volume-key-file", key, "--key-file=-", passphrase=passphrase)
    segment = json.loads(run(*dump, "--dump-json-metadata"))["segments"]["0"]
    if (segment["encryption"], segment["sector_size"]) != ("aes-xts-plain64", 512):
        sys.exit(f"QEMU cannot emulate the segment {segment}")
    # QEMU reads only LUKS1, so the volume key gets such a header too.
    for path, size in ((header, 4 << 20), (export, 0)):
        path.touch()
        os.truncate(path, size)
    options = ("--batch-mode", "--type=luks1", "--pbkdf-force-iterations=1000", "--key-size=512", "--key-file=-")
    run(CRYPTSETUP, "luksFormat", *options, "--volume-key-file", key, "--header", header, export, passphrase=b"mock")
    device: dict[str, object] = {"driver": "file", "filename": container, "locking": "off"}
    if Path(container).is_block_device():
        device |= {"driver": "host_device", "cache": {"direct": True}}
    return {
        "driver": "luks",
        "key-secret": "passphrase",
        "header": {"driver": "file", "filename": str(header), "locking": "off"},
        "file": {"driver": "raw", "offset": int(segment["offset"]), "file": device},
    }


def open_device(container: str, name: str) -> None:
    state = Path(tempfile.mkdtemp(prefix=".", dir=STATE))
    node, export = luks_node(container, state) | {"node-name": "plain"}, state / "export"
    daemon = ["qemu-storage-daemon", "--daemonize", "--pidfile", str(state / "pid")]
    daemon += ["--object", SECRET, "--blockdev", json.dumps(node)]
    daemon += ["--export", f"fuse,id=export,node-name=plain,mountpoint={export},writable=on,allow-other=off"]
    daemon += ["--chardev", f"socket,id=monitor,path={state}/monitor,server=on,wait=off", "--monitor", "monitor"]
    run(*daemon)
    loop = Path(run("losetup", "--find", "--show", "--direct-io=on", export)).name
    # The kernel detaches the device when this process and all other users are gone, also after a kill.
    with open(f"/dev/{loop}", "rb") as device:
        null = subprocess.DEVNULL
        holder = subprocess.Popen(["sleep", "infinity"], stdin=device, stdout=null, stderr=null, start_new_session=True)
        run("losetup", "--detach", device.name)
    (state / "holder").write_text(str(holder.pid))
    entry = state / "entry"
    (entry / "slaves" / Path(container).name).mkdir(parents=True)
    (entry / "dm").mkdir()
    (entry / "dm/name").write_text(name)
    (entry / "size").symlink_to(f"/sys/block/{loop}/size")
    (DEVICES / loop).symlink_to(entry)


def resize(name: str) -> None:
    entry = find(name)
    (container,) = (entry / "slaves").iterdir()
    dump = (CRYPTSETUP, "luksDump", "--disable-locks", "--dump-json-metadata", f"/dev/{container.name}")
    offset = int(json.loads(run(*dump))["segments"]["0"]["offset"])
    sectors = int(Path("/sys/block", container.name, "size").read_text())
    state, arguments = entry.resolve().parent, {"node-name": "plain", "size": sectors * 512 - offset}
    with socket.socket(socket.AF_UNIX) as monitor:
        monitor.connect(str(state / "monitor"))
        lines = monitor.makefile()
        lines.readline()
        for command in ({"execute": "qmp_capabilities"}, {"execute": "block_resize", "arguments": arguments}):
            monitor.sendall(json.dumps(command).encode())
            if "return" not in (response := json.loads(lines.readline())):
                sys.exit(str(response))
    run("stat", "--cached=never", state / "export")
    run("losetup", "--set-capacity", f"/dev/{entry.name}")


def is_open(node: str, holder: str) -> bool:
    for link in Path("/proc").glob("[0-9]*/fd/*"):
        with suppress(OSError):
            if str(link.readlink()) == node and link.parts[2] != holder:
                return True
    return False


def remove(name: str, is_deferred: bool) -> None:
    entry = find(name)
    node, state = f"/dev/{entry.name}", entry.resolve().parent
    holder = (state / "holder").read_text()
    is_busy = is_open(node, holder)
    if is_busy and not is_deferred:
        sys.exit(f"remove ioctl on {name} failed: Device or resource busy")
    entry.unlink()
    os.kill(int(holder), signal.SIGKILL)
    if not is_busy:
        run("umount", "--lazy", state / "export")
        os.kill(int((state / "pid").read_text()), signal.SIGTERM)
        shutil.rmtree(state, ignore_errors=True)


def main() -> None:
    match sys.argv[1:]:
        case ["cryptsetup", "open", *options, container, name] if "--test-passphrase" not in [*options, container]:
            open_device(container, name)
        case ["cryptsetup", "resize", *_, name]:
            resize(name)
        case ["cryptsetup", *arguments]:
            os.execv(CRYPTSETUP, [CRYPTSETUP, *arguments])
        case ["dmsetup", "remove", *options, name]:
            remove(name, "--deferred" in options)
        case ["luks-node", container, state]:
            print(json.dumps(luks_node(container, Path(state))))
        case arguments:
            sys.exit(f"not emulated: {arguments}")


if __name__ == "__main__":
    main()
