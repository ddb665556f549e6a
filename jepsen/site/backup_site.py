"""A site of one host, in the scenario `backups`."""

import shutil
import subprocess
from pathlib import Path
from typing import TextIO

from backup_model import VAULT
from client import Client, Json, Outcome
from findings import Finding, Timeout, wait_until_clear
from hosts import DOMAINS, FILES, SITE, Hosts, execute
from session import Session, Statistics
from view import current_seq
from volumes import read_disk, volume_files


class HostClient(Client):
    """Runs the CLI on a host, because `site restore` takes the clock and the boot ID from there."""

    def __init__(self, programs: Path, hosts: Hosts, host: str) -> None:
        super().__init__(programs)
        self.hosts, self.host = hosts, host

    def command_line(self, actor: str) -> list[str]:
        return [*self.hosts.enter(self.host), *super().command_line(actor)]


def key_file(repository: str) -> Path:
    return SITE / f"{repository}.key"


def sheet_field(repository: str, name: str) -> str:
    lines = key_file(repository).read_text().splitlines()
    return next(it.partition(": ")[2] for it in lines if it.startswith(f"{name}: "))


class BackupSite(Session):
    def __init__(self, name: str, hosts: Hosts, programs: Path, statistics: Statistics, trace: TextIO) -> None:
        super().__init__(hosts, HostClient(programs, hosts, name), statistics, trace)
        self.name, self.domain, self.id = name, DOMAINS / name, ""

    def run(self, line: str) -> Outcome:
        """Repeats a command that the site's background work is in the way of."""
        for _ in Timeout.polls():
            outcome = self.submit(f"root@{self.name}", line.split())
            if not (outcome.is_rejected and "is in progress" in outcome.error):
                break
            self.settle()
        return outcome

    def must(self, line: str) -> None:
        if not (outcome := self.run(line)).is_accepted:
            raise Finding(f"command/{'-'.join(line.split()[:2])}", f"{self.name}: {line}: {outcome.error}")

    def create_domain(self) -> None:
        shutil.rmtree(self.domain, ignore_errors=True)
        self.domain.mkdir()
        self.must(f"storage create data --shared {self.domain}")
        self.must("storage set data --critical 16MiB")

    def wait_until_up(self) -> None:
        def obstacle() -> object:
            boot, hosts = (SITE / self.name / "boot").read_text().strip(), self.client.get("hosts")["items"]
            return [(it["status"], it["boot"]) for it in hosts] != [("Up", boot)] and hosts

        wait_until_clear("hosts/recovery", obstacle)

    def replica(self, vm: str) -> Json:
        return next((it for it in self.client.get("standbys")["items"] if it["name"] == vm), {})

    def statuses(self) -> list[Json]:
        return self.client.get("backup-status")["item"]["vms"]

    def read(self, vm: str) -> bytes:
        for _ in Timeout.polls():
            view = self.settle()
            content: bytes | Exception
            try:
                content = read_disk(view.disks_of(view.find("vms", vm))["root"], volume_files(), True)
            except (KeyError, Finding) as error:
                content = error
            # A merge may have started meanwhile.
            if current_seq(self.client) == view.seq:
                break
        if isinstance(content, Exception):
            raise Finding("disk/unreadable", f"{vm} on {self.name}: {content!r}")
        return content

    def write(self, vm: str, offset: int, data: bytes) -> None:
        """qemu-io stands in for a guest. A write that overlaps a checkpoint or a merge may be lost, and is repeated."""
        (FILES / "data").write_bytes(data)

        def attempt() -> object:
            view = self.settle()
            top = view.disks_of(view.find("vms", vm))["root"]["layers"][0]
            path, image_format = volume_files().get(top["id"]), "qcow2" if top["allocation"] == "thin" else "raw"
            command = ["qemu-io", "-f", image_format, "-c", f"write -s {FILES}/data {offset} {len(data)}", str(path)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            return (done.returncode and done) or (current_seq(self.client) != view.seq and "the site is never idle")

        wait_until_clear("disk/write", attempt)

    def disconnect(self) -> None:
        """The host sees an empty mountpoint in place of the repository."""
        execute(*self.hosts.enter(self.name), "mount", "-t", "tmpfs", "-o", "ro", "tmpfs", SITE / VAULT)

    def reconnect(self) -> None:
        execute(*self.hosts.enter(self.name), "umount", "--lazy", SITE / VAULT)
