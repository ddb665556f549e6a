"""Reduces a script to the steps that a finding needs."""

import re
import time
from collections.abc import Callable, Iterator

OBJECT_NAME = re.compile(r"\b(?:ops|red|blue)-[a-z]+\d+")


def related_steps(steps: list[str], detail: str) -> Iterator[list[str]]:
    """Each attempt needs a new site, so the first guesses keep only the history of the objects in the finding."""
    names = set(OBJECT_NAME.findall(f"{detail} {steps[-1]}"))
    related = {len(steps) - 1}
    for index in reversed(range(len(steps))):
        if names.intersection(found := OBJECT_NAME.findall(steps[index])):
            names.update(found)
            related.add(index)
    yield [it for index, it in enumerate(steps) if index in related]
    yield [it for index, it in enumerate(steps) if index in related or "cluster" in it or not OBJECT_NAME.search(it)]


def shrink(steps: list[str], detail: str, still_fails: Callable[[list[str]], bool], seconds: float) -> list[str]:
    """Keeps the last step, which produced the finding."""
    deadline = time.monotonic() + seconds

    def is_improvement(candidate: list[str]) -> bool:
        return len(candidate) < len(steps) and time.monotonic() < deadline and still_fails(candidate)

    steps = next(filter(is_improvement, related_steps(steps, detail)), steps)
    size = len(steps)
    while size > 1:
        size = (size + 1) // 2
        for end in range(len(steps) - 1, 0, -size):
            if is_improvement(candidate := steps[: max(end - size, 0)] + steps[end:]):
                steps = candidate
    return steps
