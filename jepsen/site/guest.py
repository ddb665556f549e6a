"""Builds guest.s, and sends it disk requests through the serial console."""

import itertools
import os
import re
import select
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from client import Client, Json
from hosts import FILES, IMAGES, execute

KERNEL = IMAGES / "kernel"
SECTOR_BYTES = 512
REQUEST_TYPES = {"write": 1, "flush": 4, "discard": 11, "zero": 13}
FEATURE_BITS = {"write": 0, "discard": 1 << 13, "zero": 1 << 14}
STATUS_OK, STATUS_UNSUPPORTED, STATUS_NO_DEVICE = 0, 2, 0xFF
# A request without a response is indeterminate, which is not a finding.
RESPONSE_TIMEOUT_S = 15
HEX_DIGITS, LETTERS = "0123456789abcdef", "abcdefghijklmnop"


@dataclass(frozen=True)
class GuestResponse:
    sectors: int
    features: int
    status: int


def build_kernel() -> None:
    execute("as", Path(__file__).with_name("guest.s"), "-o", FILES / "guest.o")
    execute("ld", "-n", "-Ttext=0x100000", FILES / "guest.o", "-o", KERNEL)


def disk_slots(spec: Json) -> dict[str, int]:
    taken = {it.get("slot") for it in spec["disks"] + spec.get("nics", [])}
    free = (it for it in itertools.count(1) if it not in taken)
    return {it["id"]: it.get("slot") or next(free) for it in spec["disks"]}


def pattern(sector: int, count: int) -> bytes:
    """The 16 bytes that a write repeats. They are also the segment of a discard or a write of zeros."""
    return struct.pack("<QII", sector, count, 0)


def exchange(console: subprocess.Popen[bytes], slot: int, kind: str, sector: int, count: int) -> GuestResponse | None:
    assert console.stdin and console.stdout
    # The console replays earlier output.
    tag = os.urandom(8)
    header = struct.pack("<IIQ", REQUEST_TYPES[kind], 0, sector if kind == "write" else 0)
    data_bytes = {"write": count * SECTOR_BYTES, "flush": 0}.get(kind, 16)
    message = header + pattern(sector, count) + struct.pack("<II", 1 << 31 | (slot + 1) << 16, data_bytes) + tag
    console.stdin.write(f"<{message.hex().translate(str.maketrans(HEX_DIGITS, LETTERS))}>".encode())
    received = ""
    while select.select([console.stdout], [], [], RESPONSE_TIMEOUT_S)[0] and (chunk := console.stdout.read(4096)):
        received += chunk.decode("latin-1").translate(str.maketrans(LETTERS, HEX_DIGITS))
        if response := re.search(f"<{tag.hex()}([0-9a-f]{{18}})>", received):
            return GuestResponse(*struct.unpack("<IIB", bytes.fromhex(response[1])))
    return None


def submit(client: Client, vm: str, slot: int, kind: str, sector: int, count: int) -> GuestResponse | None:
    """Executes and flushes a request. Returns None if its result is unknown."""
    command, pipe = [*client.command_line("root"), "vm", "console", vm], subprocess.PIPE
    with subprocess.Popen(command, bufsize=0, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as console:
        try:
            response = exchange(console, slot, kind, sector, count)
            return exchange(console, slot, "flush", 0, 0) if response and response.status == STATUS_OK else response
        except BrokenPipeError:
            return None
        finally:
            console.kill()
