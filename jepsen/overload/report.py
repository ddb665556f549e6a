"""The table of measured values and their targets."""

from collections import Counter
from statistics import median

from load import BEHAVIOR_NAMES, HELD_AFTER_S, Load
from sites import API_PORT, MEMORY_CAP_MIB, OVIRT_PORT, VNC_PORT, ProcessMemory
from user import RequestResult

MEMORY_GROWTH_MAX = 0.2


def has_recovered(before: ProcessMemory, after: ProcessMemory) -> bool:
    return after.resident_mib <= before.resident_mib * (1 + MEMORY_GROWTH_MAX)


def growth(before_mib: float, after_mib: float) -> str:
    return f"{before_mib:.1f} to {after_mib:.1f} MiB ({after_mib / before_mib - 1:+.0%})"


class Report:
    def __init__(self) -> None:
        self.rows = [("", "measured", "target")]
        self.notes: list[str] = []
        self.has_passed = True

    def add(self, name: str, value: object, target: str = "", is_met: bool = True) -> None:
        self.rows.append((name, str(value), target if is_met else f"{target}  MISSED"))
        self.has_passed &= is_met

    def add_load(self, load: Load, clients: int) -> None:
        self.add("clients", f"{clients} from {len(load.sources)} addresses")
        self.add("connections opened", load.opened, f"at least {clients}", load.opened >= clients)
        self.add("connection attempts that failed", load.failed_connects)
        self.add("connections held at once", f"median {median(load.held_samples):.0f}, max {max(load.held_samples)}")
        self.add(f"connections held for over {HELD_AFTER_S} s", load.held_by_port.total())
        ports = {"API port": API_PORT, "oVirt and imageio port": OVIRT_PORT, "VNC port": VNC_PORT}
        counts = {name: load.held_by_port[port] for name, port in ports.items()}
        for name, count in (counts | {name: load.held_by_behavior[name] for name in BEHAVIOR_NAMES}).items():
            self.add(f"  {name}", count, "at least 1", count > 0)

    def add_requests(self, name: str, results: list[RequestResult]) -> None:
        errors = Counter(it.error for it in results if it.error)
        durations_s = [it.duration_s for it in results] or [0]
        latency = f"median {median(durations_s):.2f} s, max {max(durations_s):.2f} s"
        succeeded = len(results) - errors.total()
        self.add(name, f"{succeeded} of {len(results)}; {latency}", "all succeed", succeeded > 0 and not errors)
        self.notes += [f"{count} x {error}" for error, count in errors.most_common(3)]

    def add_memory(self, name: str, before: ProcessMemory, after: ProcessMemory) -> None:
        is_same = before.pid == after.pid
        self.add(f"hostd of the {name}", "kept running" if is_same else "restarted", "keeps running", is_same)
        peak_mib = after.peak_mib
        self.add("  peak memory", f"{peak_mib:.1f} MiB", f"at most {MEMORY_CAP_MIB} MiB", peak_mib <= MEMORY_CAP_MIB)
        resident = growth(before.resident_mib, after.resident_mib)
        self.add("  resident memory", resident, f"at most {MEMORY_GROWTH_MAX:+.0%}", has_recovered(before, after))
        self.add("  of which anonymous", growth(before.anonymous_mib, after.anonymous_mib))

    def __str__(self) -> str:
        widths = [max(len(row[column]) for row in self.rows) for column in range(3)]
        return "\n".join(["  ".join(map(str.ljust, row, widths)).rstrip() for row in self.rows] + self.notes)
