"""The table of long suites, and the choice of those that one CI run has time for."""

import shlex
import tomllib
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase


@dataclass(frozen=True)
class Suite:
    """A row of suites.toml, which describes the fields."""

    name: str
    command: str
    paths: list[str]
    needs: list[str] = field(default_factory=list)
    seconds: int | None = None
    tests: str | None = None
    full: str | None = None
    is_in_every_run: bool = False

    def in_full(self) -> "Suite":
        return replace(self, command=self.full, seconds=None) if self.full else self

    def is_affected_by(self, changed: list[str]) -> bool:
        return any(fnmatchcase(path, f"{prefix}*") for prefix in self.paths for path in changed)


def parse(text: str) -> list[Suite]:
    suites = []
    for name, row in tomllib.loads(text).items():
        if isinstance(row.get("tests"), str):
            row.setdefault("command", f".ci/nextest {shlex.quote(row['tests'])}")
        try:
            suite = Suite(name=name, **row)
        except TypeError as error:
            raise ValueError(f"suite {name} has a missing or unknown field: {error}") from error
        if not all(isinstance(it, list) for it in (suite.paths, suite.needs)):
            raise ValueError(f"`paths` and `needs` of suite {name} must be lists")
        if not isinstance(suite.seconds, int | None):
            raise ValueError(f"`seconds` of suite {name} must be a whole number")  # noqa: TRY004
        suites.append(suite)
    return suites


def per_commit_filter(suites: list[Suite]) -> str:
    """The nextest filter for the tests that are in no suite."""
    return " and ".join(["all()", *(f"not ({' '.join(it.tests.split())})" for it in suites if it.tests)])


def matching(suites: list[Suite], patterns: list[str]) -> list[Suite]:
    """The suites in the order of the patterns, or all of them if there is no pattern."""
    selected: dict[str, Suite] = {}
    for pattern in patterns or ["*"]:
        found = {suite.name: suite for suite in suites if fnmatchcase(suite.name, pattern)}
        if not found:
            raise ValueError(f"no suite is named {pattern}; `.ci/suites list` prints the names")
        selected |= found
    return list(selected.values())


def fill(suites: list[Suite], budget_s: float) -> list[Suite]:
    """Takes each suite, in order, that still fits into the budget."""
    chosen = []
    for suite in suites:
        if suite.seconds is not None and suite.seconds <= budget_s:
            budget_s -= suite.seconds
            chosen.append(suite)
    return chosen


def runs_per_rotation(suites: list[Suite], budget_s: float) -> int:
    """How many runs without changed paths it takes until each suite that has a duration has run."""
    runs = sum(it.seconds is not None and it.seconds > budget_s for it in suites)
    while chosen := fill(suites, budget_s):
        suites = [it for it in suites if it not in chosen]
        runs += 1
    return runs


def rotation(
    suites: list[Suite], changed: list[str], history: list[list[str]], turn: int, budget_s: float, limit_s: float
) -> list[Suite]:
    """Fills the budget, first with the suites whose paths changed, and in each group with those that waited longest.

    `history` has the names that each earlier run executed, oldest first. A suite that has waited for a full rotation
    counts as changed, because changed paths alone can fill every run. Among equals, each turn starts one suite later,
    so that a machine without a history does not always choose the same.

    A suite that is longer than the budget runs alone when it is first in line, if it is within `limit_s`.
    """
    last_run = {name: number for number, names in enumerate(history, 1) for name in names}
    overdue_since = len(history) - runs_per_rotation(suites, budget_s)

    def is_urgent(suite: Suite) -> bool:
        return suite.is_affected_by(changed) or last_run.get(suite.name, 0) <= overdue_since

    fitting = [it for it in suites if fill([it], max(budget_s, limit_s))]
    queue = []
    for urgent in (True, False):
        group = [it for it in fitting if is_urgent(it) == urgent]
        first = turn % max(len(group), 1)
        queue += sorted(group[first:] + group[:first], key=lambda it: last_run.get(it.name, 0))
    return queue[:1] if queue and not fill(queue[:1], budget_s) else fill(queue, budget_s)
