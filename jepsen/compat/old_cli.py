#!/usr/bin/env python3
"""old_cli.py OLD_BIN NEW_BIN OLD_LEVEL: checks that the CLI of an earlier release reads a current site.

`upgrade` runs this last. It creates objects with the current CLI, then compares the output of both CLIs: every value
that the old one prints must equal the current one's, or its substitute. It prints a line for each command.
"""

import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from answers import lost

SETUP = """
storage create data --shared /run/site/data
storage set data --critical 16MiB
data-center create east
cluster create east1 --data-center east --cpu x86-64-v3
quota set east1 --vcpus 8
instance-type create db --vcpus 3 --memory 96MiB
network create front --subnet 10.50.0.0/24 --encrypt off
security-group create web
mac-pool set 56:6f:00:00:00:00-56:6f:00:00:00:ff
vm create modern --machine q-uefi-2 --instance-type db --size 2MiB --storage data --tag prod
vm create emulated --machine q-bios-2 --cpu x86-64-v4 --size 1MiB --bus sata --nic id=lan,bridge=br0,model=e1000e
vm create growing --machine q-bios-3 --size 1MiB --max-vcpus 4 --max-memory 1GiB --clipboard true
vm create networked --kernel /run/site/images/kernel --nic id=net0,network=front,group=web
network forward create 9080 networked:80
snapshot create modern first
template create modern gold
pool set lab --template gold --size 0
affinity create late --vms apart --vm modern --vm networked
user create alice --group ops
user token alice
token create --purpose operator
custom-role create helpdesk --permission vm.power
role grant helpdesk --user alice
role grant operator --user alice --vm modern
role grant operator --group ops --network front
webhook set hook http://127.0.0.1:8080/ --kind SiteRecovered
repository create vault --directory /run/site/vault
backup create modern
backup restore modern --as restored
backup schedule set nightly --tag nightly --daily 02:00 --keep 7d
standby enable modern
"""
# Every release has these.
READS = """
vm list
vm show modern
vm show emulated
vm show networked
vm show web1
why web1
host list
host show h1
cluster list
token list
spm
status
events --from oldest
"""
# These are compared if the old release has them.
LATER_READS = """
affinity list
user list
role list
webhook list
storage list
storage show data
disk list
disk show modern-root
snapshot list modern
template list
pool list
job list --all
data-center list
quota list
instance-type list
custom-role list
network list
network show front
network forward list
security-group list
mac-pool list
repository list
backup list
backup schedule list
standby status
"""
# A CLI below this feature level does not know the value of this field, and gets the substitute (ADR 55).
SUBSTITUTES = [
    (13, "machine", "q-(uefi|bios)-3", r"q-\1-2"),
    (12, "machine", "q-uefi-2", "q-uefi-1"),
    (12, "machine", "q-bios-2", "q-bios-1"),
    (12, "model", "x86-64-v4", "x86-64-v3.4"),
    (12, "cpu", r"x86-64-(v3\.[5-7]|v4.*)", "x86-64-v3.4"),
    (12, "bus", "sata", "scsi"),
    (12, "kind", "checkpoint", "scheduled"),
    (12, "kind", "checkpoint_merge", "merge"),
    (11, "machine", "q-(uefi|bios)-1", "q-direct-1"),
    (11, "model|cpu", r"(x86-64-v\d)\.\d", r"\1"),
    (11, "purpose", "operator|user", "admin"),
    (11, "filter", "HostRefuses|StartFailed|Storage", "HostStatus"),
    (11, "unit", "Affinity", "OptimalForEvenGuestDistribution"),
]
RETRY_TIMEOUT_S = 20


def commands(text: str) -> list[str]:
    return text.strip().splitlines()


def run(programs: Path, command: str) -> str:
    arguments = [str(programs / "quorate"), *command.split()]
    result = subprocess.run(arguments, capture_output=True, text=True, timeout=120, check=False)
    if result.returncode != 0:
        raise RuntimeError(f"`{' '.join(arguments)}` exited with {result.returncode}: {result.stderr}")
    return result.stdout


def has_command(programs: Path, command: str) -> bool:
    try:
        run(programs, f"{command} --help")
    except RuntimeError:
        return False
    return True


def read(programs: Path, command: str) -> dict[str, Any]:
    output = run(programs, f"{command} -o json")
    if command.startswith("events"):
        return {"events": [json.loads(line) for line in output.splitlines()]}
    return {key: value for key, value in json.loads(output).items() if key != "applied_seq"}


def substituted(value: Any, old_level: int, field: str = "") -> Any:
    if isinstance(value, dict):
        return {key: substituted(inner, old_level, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [substituted(inner, old_level, field) for inner in value]
    for level, fields, pattern, substitute in SUBSTITUTES:
        if old_level < level and isinstance(value, str) and re.fullmatch(fields, field):
            value = re.sub(f"^(?:{pattern})$", substitute, value)
    return value


def differences(old: Path, new: Path, old_level: int, command: str) -> Iterator[str]:
    actual, expected = read(old, command), read(new, command)
    if not all(expected.values()):
        yield "the current CLI prints nothing to compare"
    # Clients do not decode the data of events, so it is never converted.
    yield from lost(actual, expected if "events" in expected else substituted(expected, old_level))
    table = run(old, command)
    for item in expected.get("items", [expected.get("item", {})]):
        if item.get("name", "") not in table:
            yield f"the table lacks {item['name']}"


def check(old: Path, new: Path, old_level: int, command: str) -> bool:
    deadline = time.monotonic() + RETRY_TIMEOUT_S
    try:
        # The site can change between the two reads. A wrong value stays wrong.
        while (problems := list(differences(old, new, old_level, command))) and time.monotonic() < deadline:
            time.sleep(0.2)
    except RuntimeError as error:
        problems = [" ".join(str(error).split())]
    what = f"the old CLI: {command}"
    print(f"FAIL {what}: {'; '.join(problems)[:500]}" if problems else f"ok   {what}", flush=True)
    return not problems


def main(old: Path, new: Path, old_level: int) -> int:
    Path("/run/site/data").mkdir()
    for command in commands(SETUP):
        run(new, command)
    reads = commands(READS) + [command for command in commands(LATER_READS) if has_command(old, command)]
    failed = [command for command in reads if not check(old, new, old_level, command)]
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2]), int(sys.argv[3])))
