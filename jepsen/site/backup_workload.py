"""The random steps for two sites. They depend only on the seed."""

import itertools
import random
import time
from collections.abc import Iterator

from backup_model import COPY_JOB, OFFSITE, SITES, VAULT
from backup_steps import FIRST_LINE
from session import Statistics
from two_sites import CHECKS, SCHEDULES, VMS, TwoSites

# Each round has new sites, which bounds the length of a script.
STEPS_PER_ROUND = 200
# The steps are drawn without replacement, so that each kind occurs in every pass.
WEIGHTS = {
    "write": 3, "backup": 2, "backup-standby": 1, "run-schedule": 4, "delete-schedule": 1, "retention": 4,
    "prune": 2, "copy": 1, "protect": 2, "delete": 2, "forget": 1, "rebuild-ledger": 1,
    "clock-forward": 4, "clock-back": 2, "clock-skew": 1,
    "restore": 4, "restore-id": 2, "overwrite": 1, "check-protected": 1,
    "add-standby": 1, "failover": 2, "takeover": 2, "restore-site": 2,
}
KEEP = ("1", "1", "2", "3", "5", "2d", "1,3d", "2,2d,2w", "1,2w,2m", "1,1d,1w,1m,2y", "30,12m,7y")
ZONES = ("UTC", "Europe/Berlin", "Asia/Seoul", "America/Los_Angeles")
DAY = 24 * 60
FORWARD_MINUTES = (20, 70, 300, DAY, DAY, 2 * DAY, 3 * DAY, 8 * DAY, 35 * DAY, 200 * DAY)
BACK_MINUTES = (2, 90, DAY, 9 * DAY)
# The guide requires clocks that agree within five minutes.
MAX_SKEW_S = 140


def rule(rng: random.Random) -> str:
    return f"{rng.choice(KEEP)} {rng.choice(ZONES)}"


def lines(rng: random.Random, kind: str) -> list[str]:
    site, vm, seed = rng.choice(SITES), rng.choice(list(VMS)), rng.randrange(10**6)
    repository, age = rng.choice((VAULT, VAULT, OFFSITE)), rng.choice((0, 0, 1, 2, rng.randrange(20)))
    # Backups with equal content would hide a wrong choice.
    write, all_writes = f"write {vm} {seed}", [f"write {it} {rng.randrange(10**6)}" for it in VMS]
    match kind:
        case "write":
            return [write]
        case "backup":
            return [write, f"backup {vm}{rng.choice(('', '', ' --full'))}"]
        case "overwrite":
            return [write, f"overwrite {vm}"]
        case "backup-standby" | "failover":
            return [f"add-standby {vm}", write, f"{kind} {vm}"]
        case "add-standby":
            return [f"add-standby {vm}"]
        case "run-schedule":
            return [*all_writes, f"run-schedule {site}"]
        case "delete-schedule":
            # A deleted schedule removes nothing, until one with its name is set.
            schedule = rng.choice(list(SCHEDULES))
            return [f"{kind} {site} {schedule}", f"prune {site} {VAULT}", f"retention {site} {schedule} {rule(rng)}"]
        case "retention":
            return [f"retention {site} {rng.choice((*SCHEDULES, 'hourly', COPY_JOB))} {rule(rng)}"]
        case "prune":
            return [f"prune {site} {repository}"]
        case "copy":
            return [f"copy {site}"]
        case "protect" | "delete" | "restore-id":
            return [f"{kind} {site} {repository} {vm} {age}"]
        case "forget":
            # A copy would stand in for the backup. Retention is suspended until the loss is accepted.
            repositories = rng.choice(((VAULT,), (OFFSITE,), (OFFSITE, VAULT), (OFFSITE, VAULT)))
            rebuilds = [f"rebuild-ledger {site} {it}" for it in repositories if rng.random() < 0.7]
            return [*(f"forget {site} {it} {vm} {age}" for it in repositories), *rebuilds]
        case "rebuild-ledger":
            return [f"rebuild-ledger {site} {it}" for it in (VAULT, OFFSITE)]
        case "clock-forward" | "clock-back":
            return [*all_writes, f"{kind} {rng.choice(FORWARD_MINUTES if kind == 'clock-forward' else BACK_MINUTES)}"]
        case "clock-skew":
            return [f"clock-skew {site} {rng.randint(-MAX_SKEW_S, MAX_SKEW_S)}"]
        case "restore":
            return [f"restore {site} {vm} {rng.choice(('all', 'all', VAULT))}"]
        case "takeover":
            fault = rng.choice(("off", "cut-off", "cut-off"))
            return [f"add-standby {vm}", write, f"takeover {vm} {fault} {rng.randrange(10**6)}"]
        case "restore-site":
            # The next backups apply the restored retention.
            storage = rng.choice(("kept", "lost"))
            return [f"restore-site {site} {rng.randint(1, 40)} {storage}", f"run-schedule {site}"]
        case _:
            return [kind]


def endless_steps(rng: random.Random) -> Iterator[str]:
    yield from (f"retention {it} hourly {rule(rng)}" for it in SITES)
    yield f"add-standby {rng.choice(list(VMS))}"
    while True:
        for kind in rng.sample(list(WEIGHTS), sum(WEIGHTS.values()), counts=list(WEIGHTS.values())):
            yield from lines(rng, kind)


def random_steps(seed: int, deadline: float, _: TwoSites) -> Iterator[str]:
    yield FIRST_LINE
    steps = itertools.islice(endless_steps(random.Random(seed)), STEPS_PER_ROUND)
    yield from itertools.takewhile(lambda _: time.monotonic() < deadline, steps)
    yield "check-protected"


def find_gaps(statistics: Statistics) -> list[str]:
    return [it for it in WEIGHTS if not statistics.accepted[it]] + [it for it in CHECKS if not statistics.checks[it]]


def report_statistics(statistics: Statistics) -> None:
    steps = (f"{it} {statistics.accepted[it]}/{statistics.attempted[it]}" for it in WEIGHTS)
    print(f"steps (done/attempted): {', '.join(steps)}")
    print(f"checks: {', '.join(f'{it} {statistics.checks[it]}' for it in CHECKS)}")
