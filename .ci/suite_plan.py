"""The table of long suites, and the choice of those that one CI run has time for."""

import tomllib
from dataclasses import dataclass, field
from fnmatch import fnmatchcase


@dataclass(frozen=True)
class Suite:
    """A row of suites.toml, which describes the fields."""

    name: str
    command: str
    paths: list[str]
    needs: list[str] = field(default_factory=list)
    seconds: int | None = None

    def is_affected_by(self, changed: list[str]) -> bool:
        return any(fnmatchcase(path, f"{prefix}*") for prefix in self.paths for path in changed)


def parse(text: str) -> list[Suite]:
    suites = []
    for name, row in tomllib.loads(text).items():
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


def matching(suites: list[Suite], patterns: list[str]) -> list[Suite]:
    """The suites in the order of the patterns, or all of them if there is no pattern."""
    selected: dict[str, Suite] = {}
    for pattern in patterns or ["*"]:
        found = {suite.name: suite for suite in suites if fnmatchcase(suite.name, pattern)}
        if not found:
            raise ValueError(f"no suite is named {pattern}; `.ci/suites list` prints the names")
        selected |= found
    return list(selected.values())


def rotation(suites: list[Suite], changed: list[str], turn: int, budget_s: float) -> list[Suite]:
    """Fills the budget, first with the suites whose paths changed. Each turn starts one suite later."""
    durations = {it.name: it.seconds for it in suites if it.seconds is not None and it.seconds <= budget_s}
    chosen = []
    for is_affected in (True, False):
        group = [it for it in suites if it.name in durations and it.is_affected_by(changed) == is_affected]
        first = turn % max(len(group), 1)
        for suite in group[first:] + group[:first]:
            if durations[suite.name] <= budget_s:
                budget_s -= durations[suite.name]
                chosen.append(suite)
    return chosen
