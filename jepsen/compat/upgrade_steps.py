#!/usr/bin/env python3
"""The upgrade steps that the command lines in the last release's pack need. Each row needs its step in CHANGELOG.md.

As a program, this runs $WRAPPED_QUORATE with the upgraded arguments, in place of `quorate` for the pack's client.
"""

import os
import sys

# The first words of a removed command, and their replacement. The first match wins.
REMOVED_COMMANDS = {
    "custom-role": "role custom",
    "diff": "site diff",
    "fencing add": "fence-device create",
    "fencing remove": "fence-device delete",
    "fencing test": "fence-device test",
    "rehearse host-loss": "simulate host-failure",
    "rehearse": "simulate",
    "spm": "storage spm",
    "standby status": "standby list",
    "state digest": "site state digest",
    "token revoke": "token delete",
    "vm plug": "vm hotplug",
    "vm unplug": "vm hotunplug",
    "why": "vm why",
}
# Options that no longer accept a bare number, with the unit that it had.
REMOVED_DEFAULT_UNITS = {"--migrate-bandwidth": "MiB/s", "--migrate-downtime": "ms"}


def upgraded(arguments: list[str]) -> list[str]:
    for removed, replacement in REMOVED_COMMANDS.items():
        words = removed.split()
        if arguments[: len(words)] == words:
            arguments = [*replacement.split(), *arguments[len(words) :]]
            break
    return [
        word + REMOVED_DEFAULT_UNITS.get(previous, "") if word.isdigit() else word
        for previous, word in zip(["", *arguments], arguments, strict=False)
    ]


if __name__ == "__main__":
    program = os.environ["WRAPPED_QUORATE"]
    os.execv(program, [program, *upgraded(sys.argv[1:])])
