"""The byte model: what each disk, snapshot and backup must contain."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import images
from client import Json, Outcome
from findings import Finding
from view import View
from volumes import read_disk, volume_files

# The contents of a VM's disks, by device ID. None is unknown.
Contents = dict[str, bytes | None]
MIB = 1 << 20


def option(words: list[str], name: str) -> str | None:
    return words[words.index(name) + 1] if name in words else None


def zeros(size: str) -> bytes:
    return bytes(int(size.removesuffix("MiB")) * MIB)


@dataclass
class ExpectedDisk:
    # Several after an indeterminate command, until the disk is read. None permits any content.
    candidates: list[bytes | None] = field(default_factory=lambda: [None])
    # A range that the guest discarded, or wrote without a response.
    undefined: range = range(0)
    allocation: str | None = None
    verified_files: object = None

    def permits(self, actual: bytes) -> bool:
        start, stop = self.undefined.start, self.undefined.stop
        return any(it is None or (it[:start], it[stop:]) == (actual[:start], actual[stop:]) for it in self.candidates)


class DiskModel:
    def __init__(self) -> None:
        self.disks: dict[str, ExpectedDisk] = {}
        self.files: dict[str, bytes | None] = {}
        # By snapshot ID, VM name (its newest backup), or OVA file.
        self.saved: dict[str, Contents] = {}
        # By VM name and disk ID.
        self.before_preview: dict[str, dict[str, bytes | None]] = {}
        self.comparisons = 0

    def content(self, disk: Json) -> bytes | None:
        expected = self.disks.get(disk.get("id", ""), ExpectedDisk())
        return expected.candidates[0] if len(expected.candidates) == 1 and not expected.undefined else None

    def contents(self, view: View, vm_name: str, snapshot: str | None = None) -> Contents:
        vm = view.find("vms", vm_name)
        if snapshot:
            return self.saved.get(view.snapshot(vm, snapshot).get("id", ""), {})
        return {device: self.content(disk) for device, disk in view.disks_of(vm).items()}

    def tpm_state(self, view: View, vm: Json) -> str:
        variables = view.find("disks", (vm["spec"].get("uefi_variables") or "").removeprefix("disk:"))
        return (self.content(variables) or b"")[images.TPM_OFFSET : images.TPM_OFFSET + 32].strip(b"\0").hex()

    def expect(self, disk: Json, content: bytes | None, is_certain: bool = True) -> None:
        if disk:
            expected = self.disks.setdefault(disk["id"], ExpectedDisk([]))
            expected.candidates = [content] if is_certain else [content, *expected.candidates]
            expected.verified_files = None

    def revert(self, disk: Json, content: bytes | None, outcome: Outcome) -> None:
        if disk and not outcome.is_rejected:
            self.expect(disk, content, outcome.is_accepted)
            self.disks[disk["id"]].allocation = None

    def write(self, disk: Json, start: int, data: bytes, is_defined: bool) -> None:
        old = self.content(disk)
        self.expect(disk, old and old[:start] + data + old[start + len(data) :])
        self.disks[disk["id"]].undefined = range(0) if is_defined else range(start, start + len(data))

    def create_images(self, words: list[str]) -> None:
        for name in images.NAME.finditer(" ".join(words)):
            if name[0] not in self.files:
                self.files[name[0]] = images.create(name)

    def apply(self, words: list[str], outcome: Outcome, before: View, after: View) -> None:
        """Records the effect of a command. All disks that it does not name must stay as they are."""

        def create(name: str, content: bytes | None) -> None:
            if (disk := after.find("disks", name)) and not before.find("disks", name):
                self.expect(disk, content)
                if "--preallocated" in words:
                    self.disks[disk["id"]].allocation = "preallocated"

        def create_vm(name: str, contents: Contents) -> None:
            for device, disk in after.disks_of(after.find("vms", name)).items():
                create(disk["name"], contents.get(device))

        def revert(name: str, contents: Contents) -> None:
            for device, disk in after.disks_of(after.find("vms", name)).items():
                self.revert(disk, contents.get(device), outcome)

        match words:
            case ["snapshot", "create", name, *_]:
                vm = before.find("vms", name)
                for snapshot in after.snapshots.get(vm.get("id", ""), []):
                    if snapshot not in before.snapshots[vm["id"]]:
                        self.saved.setdefault(snapshot["id"], self.contents(before, name))
            case ["disk", "create", name, "--size", size, *_]:
                create(name, zeros(size))
            case ["disk", "upload", file, "--name", name, *_]:
                create(name, self.files.get(file))
            case ["disk", "download", name, file]:
                self.files[file] = self.content(before.find("disks", name))
            case ["disk", "copy", source, name, *_]:
                create(name, self.content(before.find("disks", source)))
            case ["disk", "resize", name, growth] if not outcome.is_rejected:
                old = self.content(disk := before.find("disks", name))
                # A resize rounds up to whole MiB.
                self.expect(disk, old and old + zeros(growth) + bytes(-len(old) % MIB), outcome.is_accepted)
            case ["disk", "adopt", name, *_] if vm := before.find("vms", name):
                create_vm(name, {it["id"]: self.files.get(it["path"]) for it in vm["spec"]["disks"]})
            case ["vm", "create", name, "--template", template, *_]:
                disks = before.find("templates", template).get("disks", [])
                create_vm(name, {it.partition(".1-")[2]: self.content(before.find("disks", it)) for it in disks})
            case ["vm", "create", name, "--size", size, *_]:
                create_vm(name, {"root": zeros(size)})
            case ["vm", "clone", source, name, *_]:
                create_vm(name, self.contents(before, source, option(words, "--snapshot")))
            case ["template", "create", source, name, *_]:
                for device, content in self.contents(before, source, option(words, "--snapshot")).items():
                    create(f"{name}.1-{device}", content)
            case ["snapshot", "restore" | "preview", name, target, *_]:
                if not before.snapshot(before.find("vms", name), "before-preview"):
                    # A preview also reverts the snapshot's disks that were detached since.
                    affected = [it for view in (before, after) for it in view.disks_of(view.find("vms", name)).values()]
                    self.before_preview[name] = {it["id"]: self.content(it) for it in affected}
                revert(name, self.contents(before, name, target))
            case ["snapshot", "undo", name] if not outcome.is_rejected:
                for disk_id, content in self.before_preview.get(name, {}).items():
                    self.revert(after.find("disks", disk_id), content, outcome)
            case ["backup", "create", name] if not outcome.is_rejected:
                self.saved[name] = self.contents(before, name) if outcome.is_accepted else {}
            case ["backup", "restore", name, "--overwrite"]:
                revert(name, self.saved.get(name, {}))
            case ["backup", "restore", name, *_]:
                create_vm(option(words, "--as") or name, self.saved.get(name, {}))
            case ["vm", "export", name, file]:
                self.saved[file] = self.contents(before, name)
            case ["import", file, "--name", name, *_]:
                create_vm(name, self.saved.get(file, {}))

    def compare(self, view: View) -> tuple[list[Finding], dict[str, ExpectedDisk]]:
        """Returns the differences and the actual disks. Both are valid only if no job has started meanwhile."""
        files, findings, actual_disks = volume_files(), [], {}
        for disk in view["disks"]:
            if disk["status"] != "Ok":
                continue
            expected = self.disks.get(disk["id"], ExpectedDisk())
            try:
                stats = [files[it["id"]].stat() for it in disk["layers"]]
                state = json.dumps([disk["bytes"], [(it.st_ino, it.st_ctime_ns, it.st_blocks) for it in stats]])
                if state != expected.verified_files:
                    is_open = any(view.find("vms", it).get("status") != "Down" for it in disk["vms"])
                    actual = read_disk(disk, files, is_open)
                    findings += list(differences(disk, expected, actual, files))
                    actual_disks[disk["id"]] = ExpectedDisk([actual], range(0), disk["layers"][-1]["allocation"], state)
                    self.comparisons += None not in expected.candidates
            except (KeyError, FileNotFoundError) as error:
                findings.append(Finding("reference/volume", f"{disk['name']} lacks the volume {error}"))
            except Finding as finding:
                findings.append(finding)
        return findings, actual_disks


def differences(disk: Json, expected: ExpectedDisk, actual: bytes, files: dict[str, Path]) -> Iterator[Finding]:
    name, base = disk["name"], disk["layers"][-1]
    sizes = {len(it or actual) for it in expected.candidates}
    if len(actual) != disk["bytes"]:
        yield Finding("disk/recorded-size", f"{name} has {len(actual)} bytes, but the log has {disk['bytes']}")
    elif len(actual) not in sizes:
        yield Finding("disk/size", f"{name} has {len(actual)} bytes instead of {sizes}")
    elif not expected.permits(actual):
        yield Finding("disk/content", f"{name} differs from the model")
    # Each copy of UEFI variables is preallocated, also if the uploaded original was not.
    is_variables_copy = (disk["content"], base["allocation"]) == ("variables", "preallocated")
    if expected.allocation not in (None, base["allocation"]) and not is_variables_copy:
        yield Finding("disk/allocation-policy", f"{name} is {base['allocation']} instead of {expected.allocation}")
    stat = files[base["id"]].stat()
    if base["allocation"] == "preallocated" and (allocated := stat.st_blocks * 512) < stat.st_size:
        yield Finding("disk/allocation", f"{name} is preallocated, but has {allocated} of {stat.st_size} bytes")
