"""Chooses random steps that suit the current state of the site."""

import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import TypeVar

import generated
import images
from client import Json
from faults import FAULTS
from guest import KERNEL, SECTOR_BYTES
from hosts import DOMAINS, HAS_KVM, HOSTS
from invariants import nics
from session import Session
from tenants import OTHER_TENANT, TENANTS
from view import owner

T = TypeVar("T")
Steps = Iterator[str]
MAX_VMS = 12
OPERATIONS: dict[Callable[["Workload"], Steps], int] = {}


class NoCandidate(Exception):
    """The site lacks an object that the operation needs."""


def weight(value: int) -> Callable[[Callable[["Workload"], Steps]], Callable[["Workload"], Steps]]:
    def register(operation: Callable[["Workload"], Steps]) -> Callable[["Workload"], Steps]:
        OPERATIONS[operation] = value
        return operation

    return register


class Workload:
    """Stays with one VM for several operations, because faults lie between features."""

    def __init__(self, session: Session, seed: str) -> None:
        self.session, self.rng = session, random.Random(seed)
        self.name_count = 0
        self.vm = "ops-none"

    def steps(self) -> Steps:
        weights = list(OPERATIONS.values())
        while True:
            with suppress(NoCandidate):
                if not self.vm_state or self.chance(0.12):
                    # A few operations at a time reach more of their combinations than all of them (swarm testing).
                    weights = [it * self.pick((1, 1, 8)) for it in OPERATIONS.values()]
                    yield from self.switch_vm()
                else:
                    yield from self.rng.choices(list(OPERATIONS), weights)[0](self)

    def generated_steps(self) -> Steps:
        kinds = generated.kinds(self.session)
        for kind in self.rng.sample(kinds, len(kinds)) + self.rng.sample(kinds, len(kinds)):
            if self.chance(0.02):
                yield from self.inject_fault()
            yield f"generated {kind} {self.rng.randrange(10**6)}"

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def pick(self, candidates: Sequence[T]) -> T:
        if not candidates:
            raise NoCandidate
        return self.rng.choice(candidates)

    def maybe(self, text: str, probability: float = 0.3) -> str:
        return text if self.chance(probability) else ""

    def new_name(self, kind: str, prefix: str = "") -> str:
        self.name_count += 1
        return f"{prefix or owner(self.vm)}-{kind}{self.name_count}"

    def existing(self, kind: str, *owners: str) -> str:
        names = sorted(it["name"] for it in self.session.view[kind])
        return self.pick([it for it in names if owner(it) in (owners or [owner(self.vm)])])

    @property
    def vm_state(self) -> Json:
        return self.session.view.find("vms", self.vm)

    @property
    def user(self) -> str:
        return owner(self.vm) if owner(self.vm) in TENANTS else "root"

    @property
    def has_self_service(self) -> bool:
        """The admin of a cluster may not upload, back up or restore."""
        return self.user == "root" or self.session.tenancy == "projects"

    def actor(self) -> str:
        """The site's administrators also act on the objects of tenants."""
        return self.user if self.chance(0.6 if self.has_self_service else 0.25) else "root"

    def domain(self) -> str:
        is_local = self.user == "root" and self.chance(0.15)
        return "ops-local" if is_local else self.pick(("data", f"{owner(self.vm)}-store"))

    def disk(self) -> str:
        attached = [it["name"] for it in self.session.view.disks_of(self.vm_state).values()]
        return self.pick(attached) if self.chance(0.8) else self.existing("disks")

    def snapshot(self) -> str:
        snapshots = self.session.view.snapshots.get(self.vm_state.get("id", ""), [])
        return self.pick([it["name"] for it in snapshots if it["kind"] == "manual"])

    def nic(self) -> str:
        return f"--nic id=net0,network={self.existing('networks')}"

    def image(self, image_format: str) -> str:
        variant = self.pick(list(images.QCOW2_VARIANTS)) if image_format == "qcow2" else "plain"
        size, content = self.pick(images.SIZES), self.pick(images.CONTENTS)
        return f"{self.rng.randrange(10**9)}_{size}_{content}_{variant}.{image_format}"

    def disk_options(self) -> str:
        return f"--storage {self.domain()} {self.maybe('--preallocated', 0.4)} {self.maybe('--wipe', 0.1)}"

    def require_capacity(self) -> None:
        if len(self.session.view["vms"]) >= MAX_VMS:
            raise NoCandidate

    def stopped(self) -> Steps:
        if self.vm_state.get("status") != "Down":
            yield f"{self.user} vm stop {self.vm} --power-off --no-wait"

    def running(self) -> Steps:
        # Firmware without a boot device would keep a CPU busy.
        if not HAS_KVM or not self.vm_state.get("spec", {}).get("kernel"):
            raise NoCandidate
        if not self.session.view.find("clusters", self.vm_state["cluster"])["hosts"]:
            idle = [it["name"] for it in self.session.view["hosts"] if it["name"] != "h1" and not it["usage"]["vms"]]
            yield f"root host set {self.pick(idle)} --cluster {self.vm_state['cluster_name']}"
        if self.vm_state.get("status") != "Up":
            yield f"{self.user} vm start {self.vm} --no-wait"
        if self.vm_state.get("status") != "Up":
            raise NoCandidate

    def new_disk(self, name: str) -> str:
        if self.chance(0.2) or not self.has_self_service:
            return f"{self.user} disk create {name} --size 2MiB {self.disk_options()}"
        kind = self.pick(("raw", "raw", "qcow2"))
        return f"{self.user} disk upload {self.image(kind)} --name {name} --format {kind} {self.disk_options()}"

    def switch_vm(self) -> Steps:
        if self.chance(len(self.session.view["vms"]) / (2 * MAX_VMS)):
            self.vm = self.existing("vms", "ops", *TENANTS)
            return
        self.vm = self.new_name("vm", self.pick(("ops", "ops", "ops", *TENANTS)))
        create = f"{self.user} vm create {self.vm}"
        options = f"--memory 64MiB {self.maybe(self.nic(), 0.7)} {self.maybe(f'--smbios serial={self.vm}')}"
        options += self.maybe(" --delete-protection", 0.15)
        if self.has_self_service and self.chance(0.2):
            variables, image = self.new_name("disk"), f"{self.rng.randrange(10**9)}_{2 << 20}_tpm_plain.raw"
            yield f"{self.user} disk upload {image} --name {variables} --storage data"
            yield f"{create} --size 1MiB --storage data --tpm --uefi-variables disk:{variables} {options}"
            return
        if self.user == "root" and self.chance(0.4):
            path = DOMAINS / "adopted" / self.image("qcow2")
            yield f"{create} --disk id=root,path={path},format=qcow2 --kernel {KERNEL} {options}"
            yield f"root disk adopt {self.vm} --storage {self.pick(('data', 'ops-store'))}"
            return
        if self.chance(0.3):
            source = f"--size 2MiB --storage {self.domain()}"
        else:
            yield self.new_disk(disk := self.new_name("disk"))
            source = f"--disk id=root,path=disk:{disk}"
        yield f"{create} {source} --firmware bios {options}"
        # Only a site admin may name a file of the hosts.
        yield f"root vm set {self.vm} --firmware none --kernel {KERNEL}"

    @weight(10)
    def guest_io(self) -> Steps:
        yield from self.running()
        for _ in range(3):
            device, disk = self.pick(list(self.session.view.disks_of(self.vm_state).items()))
            kind = self.pick(("write", "write", "zero", "discard"))
            count = self.rng.randint(1, 40 if kind == "write" else 800)
            last = max(disk["bytes"] // SECTOR_BYTES - count, 0)
            yield f"guest {kind} {self.vm} {device} {last if self.chance(0.2) else self.rng.randint(0, last)} {count}"

    @weight(7)
    def change_run_state(self) -> Steps:
        yield from self.running()
        actions = ("suspend {} --no-wait", "suspend {} --no-wait", "stop {} --no-wait", "pause {}", "reset {}")
        yield f"{self.actor()} vm {self.pick(actions).format(self.vm)}"
        # Other operations first bring the VM into the state that they need.
        if self.chance(0.5):
            yield f"root {self.pick(('vm delete', 'vm delete', 'backup create', 'round-trip backup'))} {self.vm}"

    @weight(4)
    def migrate(self) -> Steps:
        yield from self.running()
        steps = (f"vm migrate {self.vm} --no-wait", f"round-trip migrate {self.vm}")
        yield f"{self.actor()} {self.pick(steps)}"

    @weight(3)
    def change_vm(self) -> Steps:
        changes = ("--vcpus 2", "--tag nightly", "--delete-protection true", "--delete-protection false")
        yield f"{self.actor()} vm set {self.vm} {self.pick(changes)}"

    @weight(4)
    def delete_vm(self) -> Steps:
        yield f"root vm delete {self.existing('vms', 'ops', *TENANTS)}"

    @weight(3)
    def clone(self) -> Steps:
        self.require_capacity()
        source = f"--snapshot {self.snapshot()}" if self.chance(0.3) else ""
        yield f"{self.actor()} vm clone {self.vm} {self.new_name('vm')} {source}"

    @weight(3)
    def use_template(self) -> Steps:
        self.require_capacity()
        if self.chance(0.7):
            yield f"{self.user} template create {self.vm} {self.new_name('template')}"
        source = f"--template {self.existing('templates')}"
        if self.chance(0.3):
            yield f"{self.user} pool set {self.new_name('pool')} {source} --size 1"
        else:
            yield f"{self.user} vm create {self.new_name('vm')} {source} {self.maybe('--full')}"

    @weight(3)
    def attach_or_detach(self) -> Steps:
        yield from self.stopped()
        if self.chance(0.6):
            yield f"{self.actor()} disk detach {self.disk()} {self.vm}"
        if len(self.session.view.disks_of(self.vm_state)) < 2:
            yield self.new_disk(disk := self.new_name("disk"))
            yield f"{self.user} disk attach {disk} {self.vm}"

    @weight(10)
    def change_disk(self) -> Steps:
        disk = self.disk()
        choices = (
            f"{self.actor()} disk move {disk} {self.domain()}",
            f"{self.actor()} round-trip move {disk} {self.domain()}",
            f"{self.user} disk copy {disk} {self.new_name('disk')} {self.disk_options()}",
            f"{self.user} round-trip download {disk} {self.new_name('disk')}",
        )
        yield self.pick(choices)

    @weight(6)
    def resize_disk(self) -> Steps:
        yield f"{self.actor()} disk resize {self.disk()} +1MiB"

    @weight(8)
    def create_snapshot(self) -> Steps:
        memory = self.maybe("--memory") if self.vm_state["status"] == "Up" else ""
        yield f"{self.actor()} snapshot create {self.vm} {self.new_name('snapshot')} {memory}"

    @weight(3)
    def delete_snapshot(self) -> Steps:
        yield f"{self.actor()} snapshot delete {self.vm} {self.snapshot()}"

    @weight(10)
    def revert(self) -> Steps:
        if self.chance(0.5):
            yield from self.create_snapshot()
            yield from self.pick((self.change_nic, self.change_nic, self.attach_or_detach, self.guest_io))()
        snapshot = self.snapshot()
        verb = self.pick(("snapshot restore", "snapshot preview", "round-trip preview", "round-trip preview"))
        yield from self.stopped()
        yield f"{self.actor()} {verb} {self.vm} {snapshot}"
        if verb == "snapshot preview":
            yield f"{self.actor()} snapshot {self.pick(('commit', 'undo'))} {self.vm}"

    @weight(6)
    def save_and_restore(self) -> Steps:
        yield from self.stopped()
        choices = [f"snapshot {self.vm} {self.new_name('snapshot')}", f"backup {self.vm}"]
        yield f"{self.actor()} round-trip {self.pick(choices)}"

    @weight(4)
    def export_and_import(self) -> Steps:
        self.vm = self.existing("vms", "ops")
        # An OVA may not name a file of the hosts.
        has_kernel = self.vm_state["spec"].get("kernel")
        yield from self.stopped()
        if has_kernel:
            yield f"root vm set {self.vm} --firmware bios"
        yield f"root round-trip export {self.vm} {self.new_name('file')}.ova"
        if has_kernel:
            yield f"root vm set {self.vm} --firmware none --kernel {KERNEL}"

    @weight(3)
    def back_up(self) -> Steps:
        yield f"{self.actor()} backup create {self.vm}"

    @weight(4)
    def restore_backup(self) -> Steps:
        if self.chance(0.5):
            self.vm = self.pick([it for it in self.session.model.saved if "-vm" in it])
        elif self.vm not in self.session.model.saved:
            yield from self.back_up()
        if not self.vm_state:
            yield f"{self.actor()} backup restore {self.vm}"
        elif self.chance(0.3):
            yield from self.stopped()
            yield f"{self.actor()} backup restore {self.vm} --overwrite"
        else:
            yield f"{self.actor()} backup restore {self.vm} --as {self.new_name('vm')}"

    @weight(6)
    def change_nic(self) -> Steps:
        if self.user == "root" and self.chance(0.4):
            yield f"root network create {self.new_name('net')} --encrypt off"
        yield from self.stopped()
        yield f"{self.actor()} vm set {self.vm} {self.maybe(self.nic(), 0.8) or '--no-nics'}"

    @weight(7)
    def filter_nic(self) -> Steps:
        nic = self.pick(nics(self.vm_state))
        change = f"vm nic {self.vm} {nic['id']}"
        if nic.get("security_groups"):
            yield f"{self.user} {change} --groups none {self.maybe('--rate-out none')}"
            return
        actor = self.actor()
        group = self.new_name("group", "ops" if actor == "root" else actor)
        yield f"{actor} security-group create {group}"
        yield f"{actor} security-group allow {group} in tcp 80"
        yield f"{actor} {change} --groups {group} {self.maybe('--rate-out 10Mbit')}"

    @weight(4)
    def forward_port(self) -> Steps:
        nic = self.pick(nics(self.vm_state))
        yield f"root network forward create {self.rng.randrange(8000, 9000)} {self.vm}/{nic['id']}:80"

    @weight(10)
    def delete_object(self) -> Steps:
        noun = self.pick(("disk", "template", "pool", "network", "security-group", "affinity"))
        name = self.existing("affinity-groups" if noun == "affinity" else f"{noun}s", "ops", *TENANTS)
        # The tenants cannot work without their first networks.
        if not name.endswith("-net"):
            yield f"root {noun} delete {name}"

    @weight(2)
    def pin_to_host(self) -> Steps:
        cluster, name = self.vm_state["cluster"], self.new_name("affinity")
        host = self.pick([it["name"] for it in self.session.view["hosts"] if it["cluster"] == cluster])
        yield f"root affinity create {name} --cluster {cluster} --hosts together --vm {self.vm} --host {host}"

    @weight(5)
    def change_cluster(self) -> Steps:
        cluster = self.existing("clusters", "Default", "ops", *TENANTS)
        choices = [f"host set {self.pick(HOSTS[1:])} --cluster {self.pick((cluster, 'Default'))}"]
        if cluster != "Default":
            choices.append(f"cluster set {cluster} --rename {self.new_name('cluster', owner(cluster))}")
        if self.user == "root" and owner(cluster) not in TENANTS:
            choices.append(f"round-trip cluster {self.vm} {cluster}")
        yield f"root {self.pick(choices)}"

    @weight(2)
    def reimport_domain(self) -> Steps:
        domain, view = self.pick(("data", f"{owner(self.vm)}-store")), self.session.view
        for vm in view["vms"]:
            if vm["status"] != "Down" and any(it["storage"] == domain for it in view.disks_of(vm).values()):
                yield f"root vm stop {vm['name']} --power-off --no-wait"
        yield f"root round-trip detach {domain}"

    @weight(4)
    def use_other_tenant(self) -> Steps:
        """Each of these commands must be rejected."""
        tenant = self.pick(TENANTS)
        kind, command = self.pick(FOREIGN_COMMANDS)
        own = self.existing("vms", tenant) if "{own}" in command else ""
        target = self.existing(kind, OTHER_TENANT[tenant])
        yield f"{tenant} {command.format(target, own=own, new=self.new_name('copy', tenant))}"

    @weight(4)
    def inject_fault(self) -> Steps:
        # The leader declares a host unreachable after 10 s.
        duration_s = self.pick((0.2, 1, 1, 4, 13))
        yield f"fault {self.pick(FAULTS)} {self.pick(HOSTS)} {self.rng.uniform(0, 0.5):.2f} {duration_s}"

    @weight(2)
    def replace_host(self) -> Steps:
        yield f"replace {self.pick(HOSTS)}"

    @weight(2)
    def audit(self) -> Steps:
        yield "audit"


FOREIGN_COMMANDS = (
    ("vms", "vm stop {} --power-off --no-wait"),
    ("vms", "vm delete {}"),
    ("vms", "vm clone {} {new}"),
    ("vms", "snapshot create {} {new}"),
    ("vms", "template create {} {new}"),
    ("vms", "backup restore {} --as {new}"),
    ("disks", "disk resize {} +1MiB"),
    ("disks", "disk copy {} {new} --storage data"),
    ("disks", "disk download {} {new}.raw"),
    ("disks", "disk attach {} {own}"),
    ("storage", "disk create {new} --size 1MiB --storage {}"),
    ("templates", "vm create {new} --template {}"),
    ("networks", "vm set {own} --nic id=net0,network={}"),
    ("security-groups", "vm nic {own} net0 --groups {}"),
    ("security-groups", "security-group allow {} in tcp 22"),
)
