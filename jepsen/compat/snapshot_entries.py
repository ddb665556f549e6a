#!/usr/bin/env python3
"""snapshot_entries.py DATA_DIRECTORY: prints which variants of `StateEntry` the current Raft snapshot of a host holds.

A pack protects only the variants that it holds, so make-site records them. The record format is in
statemachine/src/codec.rs, and the variant names come from statemachine/src/state/image.rs.
"""

import re
import struct
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

HEADER = struct.Struct("<2sBBII")
STATE_ENTRY = 14


def variants(state: bytes) -> Iterator[int]:
    offset = 0
    while offset < len(state):
        _, _, kind, length, _ = HEADER.unpack_from(state, offset)
        offset += HEADER.size
        if kind == STATE_ENTRY:
            # bincode writes a variant number below 251 as one byte.
            yield state[offset]
        offset += length


def main() -> None:
    snapshots = Path(sys.argv[1], "raft", "snapshots")
    manifest = (snapshots / "current").read_bytes()
    current = next(path for path in snapshots.glob("*.state") if bytes.fromhex(path.stem) in manifest)
    counts = Counter(variants(current.read_bytes()))
    source = (Path(__file__).parent / "../../statemachine/src/state/image.rs").read_text()
    for number, name in enumerate(["Site", *re.findall(r"^    (\w+): \w+ as ", source, re.MULTILINE)]):
        print(number, name, counts[number])


if __name__ == "__main__":
    main()
