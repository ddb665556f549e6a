"""The retention rules, as docs/guides/backup.md states them."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from zoneinfo import ZoneInfo

# The suffix of each count in `--keep`, and the format that is the same for all times in one period.
PERIODS = {"d": "%Y-%m-%d", "w": "%G-%V", "m": "%Y-%m", "y": "%Y"}


@dataclass(frozen=True)
class Rule:
    keep: str
    zone: str

    def count(self, unit: str) -> int:
        parts = (it.removesuffix(unit) for it in self.keep.split(",") if it.endswith(unit))
        return next((int(it) for it in parts if it.isdigit()), 0)

    def with_higher_counts(self, other: "Rule") -> "Rule":
        return Rule(",".join(f"{max(self.count(it), other.count(it))}{it}" for it in ("", *PERIODS)), self.zone)

    def kept(self, times: Sequence[float], now: float) -> set[int]:
        """Returns positions in `times`, which has the order in which the backups were made."""
        past = [position for position, time in enumerate(times) if time <= now]
        # A backup that is dated in the future stays, and displaces no other.
        kept = set(range(len(times))).difference(past).union(past[-max(self.count(""), 1) :])
        for unit, period in PERIODS.items():
            newest = {datetime.fromtimestamp(times[it], ZoneInfo(self.zone)).strftime(period): it for it in past}
            kept.update(sorted(newest.values(), reverse=True)[: self.count(unit)])
        return kept
