"""Hosts whose wall clock can jump. Only their processes see it; the machine's clock and its /etc stay as they are."""

import struct
import time
from contextlib import ExitStack
from pathlib import Path

from hosts import SITE, Hosts, execute

# A site reads the claims and the backups of the other one at this interval.
SYNC_INTERVAL_MS = 2000


class HostsWithClocks(Hosts):
    def __init__(self, scratch: Path, cleanup: ExitStack, names: tuple[str, ...]) -> None:
        self.offsets_s = dict.fromkeys(names, 0)
        super().__init__(scratch, cleanup, names)

    def power_on(self, host: str) -> None:
        super().power_on(host)
        home = SITE / host
        if not (home / "etc").exists():
            (home / "clock-offset").write_bytes(bytes(8))
            source, library = Path(__file__).with_suffix(".c"), home / "wall_clock.so"
            execute("cc", "-shared", "-fPIC", f'-DOFFSET_FILE="{home}/clock-offset"', source, "-o", library)
            (home / "etc").mkdir()
            (home / "etc/ld.so.preload").write_text(f"{library}\n")
        # An overlay without an upper directory is read-only.
        execute(*self.enter(host), "mount", "-t", "overlay", "-o", f"lowerdir={home}/etc:/etc", "overlay", "/etc")
        with (home / "environment").open("a") as environment:
            print(f"QUORATE_TEST_SYNC_MS={SYNC_INTERVAL_MS}", file=environment)

    def now(self, host: str) -> float:
        return time.time() + self.offsets_s[host]

    def set_offset(self, host: str, seconds: int) -> None:
        self.offsets_s[host] = seconds
        # The processes map the file, so it must not be truncated.
        with (SITE / host / "clock-offset").open("r+b") as file:
            file.write(struct.pack("=q", seconds))
