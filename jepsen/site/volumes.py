"""Reads the files of a disk with qemu-img, independently of hostd."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

from client import Json
from findings import Finding
from hosts import DOMAINS, FILES, SITE

UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
QEMU_IMG_LEAKS = 3
DM_CRYPT = Path(__file__).resolve().parents[2] / "tools/tests/dm_crypt"
LUKS_MAGIC = b"LUKS\xba\xbe"


def volume_files() -> dict[str, Path]:
    return {
        found[0]: Path(directory, name)
        for root in (DOMAINS, *SITE.glob("h?/data/storage"))
        for directory, _, names in os.walk(root)
        for name in names
        if (found := UUID.match(name))
    }


def qemu_img(*arguments: str) -> subprocess.CompletedProcess[str]:
    secret = ("--object", "secret,id=passphrase,data=mock")
    return subprocess.run(["qemu-img", arguments[0], *secret, *arguments[1:]], capture_output=True, text=True, check=False)


def domain_key(domain: str) -> str:
    saved = FILES / f"key-{domain}"
    for socket in SITE.glob("h?/run/hostd.sock") if not saved.exists() else ():
        command = [f"{os.environ['QUORATE_PROGRAMS']}/quorate", "--socket", str(socket), "storage", "export-key", domain]
        if (done := subprocess.run(command, capture_output=True, text=True, check=False)).returncode == 0:
            saved.write_text(done.stdout)
            break
    return saved.read_text()


def is_encrypted(path: Path) -> bool:
    return path.name.endswith(LUKS_MAGIC.hex())


def padding_bytes(container: Path) -> int:
    """An encrypted raw volume is padded to 4 KiB. No host maps those sectors, so they have no ciphertext."""
    tail = container.read_bytes()[-4095:]
    return (len(tail) - len(tail.rstrip(b"\0"))) // 512 * 512


def storage_node(path: Path) -> Json:
    """The options that open a volume's image. cryptsetup unlocks an encrypted one, and QEMU decrypts it."""
    if not is_encrypted(path):
        return {"driver": "file", "filename": str(path), "locking": "off"}
    state = FILES / f"luks-{path.name}"
    if not state.exists():
        state.mkdir()
        command = [sys.executable, "-B", str(DM_CRYPT / "emulator.py"), "luks-node", str(path), str(state)]
        done = subprocess.run(command, input=domain_key(path.parents[1].name), capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise Finding("disk/encryption", f"the key of its domain does not unlock {path}: {done.stderr.strip()}")
        (state / "node").write_text(done.stdout)
    # A copy, because QEMU ignores the backing file in an overlay's header only if the options name another file.
    plain = str(state / "plain")
    done = qemu_img("convert", "-O", "raw", f"json:{(state / 'node').read_text().strip()}", plain)
    if done.returncode != 0:
        raise Finding("disk/encryption", f"cannot decrypt {path}: {done.stderr.strip()[-400:]}")
    return {"driver": "file", "filename": plain}


def read_disk(disk: Json, files: dict[str, Path], is_open: bool) -> bytes:
    """Opens each layer in the format that the log has for it."""
    node: Json | None = None
    for layer in reversed(disk["layers"]):
        file = storage_node(files[layer["id"]])
        is_raw = layer["allocation"] != "thin"
        if is_raw and is_encrypted(files[layer["id"]]):
            os.truncate(file["filename"], os.path.getsize(file["filename"]) - padding_bytes(files[layer["id"]]))
        node = {"driver": "raw", "file": file} if is_raw else {"driver": "qcow2", "file": file, "backing": node}
    image = f"json:{json.dumps(node)}"
    done = qemu_img("convert", "-O", "raw", image, str(FILES / "actual"))
    if done.returncode == 0 and not is_raw and not is_open:
        done = qemu_img("check", image)
    if done.returncode not in (0, QEMU_IMG_LEAKS):
        raise Finding("disk/format", f"{disk['name']}: {done.stderr.strip()[-400:]}")
    return (FILES / "actual").read_bytes()
