"""Reads the files of a disk with qemu-img, independently of hostd."""

import json
import os
import re
import subprocess
from pathlib import Path

from client import Json
from findings import Finding
from hosts import DOMAINS, FILES, SITE

UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
QEMU_IMG_LEAKS = 3


def volume_files() -> dict[str, Path]:
    return {
        found[0]: Path(directory, name)
        for root in (DOMAINS, *SITE.glob("h?/data/storage"))
        for directory, _, names in os.walk(root)
        for name in names
        if (found := UUID.match(name))
    }


def qemu_img(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["qemu-img", *arguments], capture_output=True, text=True, check=False)


def read_disk(disk: Json, files: dict[str, Path], is_open: bool) -> bytes:
    """Opens each layer in the format that the log has for it."""
    node: Json | None = None
    for layer in reversed(disk["layers"]):
        file = {"driver": "file", "filename": str(files[layer["id"]]), "locking": "off"}
        is_raw = layer["allocation"] != "thin"
        node = {"driver": "raw", "file": file} if is_raw else {"driver": "qcow2", "file": file, "backing": node}
    image = f"json:{json.dumps(node)}"
    done = qemu_img("convert", "-O", "raw", image, str(FILES / "actual"))
    if done.returncode == 0 and not is_raw and not is_open:
        done = qemu_img("check", image)
    if done.returncode not in (0, QEMU_IMG_LEAKS):
        raise Finding("disk/format", f"{disk['name']}: {done.stderr.strip()[:400]}")
    return (FILES / "actual").read_bytes()
