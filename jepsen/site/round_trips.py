"""Sequences of commands that must change nothing. One that is rejected or interrupted on its way proves nothing."""

import zlib
from collections.abc import Iterator

import tenants
from client import Json
from findings import Finding
from hosts import DOMAINS, FILES
from session import Session

# What the manual says that a VM loses when it is deleted and created again.
LOST_WITH_VM = ("addresses", "forwards", "affinity", "snapshots", "allocation")


def describe_vm(session: Session, name: str) -> Json:
    view = session.view
    if not (vm := view.find("vms", name)):
        return {}
    spec, disks = vm["spec"], view.disks_of(vm)
    smbios = spec.get("smbios") or {}
    addresses = [it for network in view["networks"] for it in network.get("addresses", []) if it["vm"] == vm["id"]]
    macs = {it["nic"]: it["mac"] for it in addresses}
    return spec | {
        # A restored VM has new IDs, and records the values that the original derived from its own.
        "disks": [{key: it[key] for key in it if key not in ("path", "serial")} for it in spec.get("disks", [])],
        "nics": [it | {"mac": it.get("mac") or macs.get(it["id"])} for it in spec.get("nics", [])],
        "smbios": (smbios.get("uuid") or vm["id"], smbios.get("serial") or smbios.get("uuid") or vm["id"]),
        "instance_id": spec.get("first_boot") and spec.get("instance_id", vm["id"]),
        "uefi_variables": session.model.tpm_state(view, vm),
        "content": {device: zlib.crc32(session.model.content(it) or b"") for device, it in disks.items()},
        "allocation": {device: [layer["allocation"] for layer in it["layers"][-1:]] for device, it in disks.items()},
        "cluster": vm["cluster"],
        "metadata": vm.get("metadata"),
        "addresses": vm.get("addresses"),
        "forwards": [(it["port"], it["nic"]) for it in view["port-forwards"] if it["vm"] == vm["id"]],
        "affinity": [it["name"] for it in view["affinity-groups"] if name in it["vms"]],
        "snapshots": sorted(it["name"] for it in view.snapshots[vm["id"]] if it["kind"] == "manual"),
    }


def describe(session: Session) -> dict[str, Json]:
    # A pool creates its VMs at any time.
    pooled = {name for pool in session.view["pools"] for name in pool["vms"]}
    return {it["name"]: describe_vm(session, it["name"]) for it in session.view["vms"] if it["name"] not in pooled}


def reimport_domain(session: Session, domain: str) -> bool:
    # An import waits for all hosts, and later steps need the domain.
    session.faults.heal()
    if session.command("root", f"storage maintenance {domain}").is_rejected:
        return False
    if session.command("root", f"storage detach {domain}").is_accepted:
        session.command("root", f"storage delete {domain}")
    if session.view.find("storage", domain):
        session.require(f"storage activate {domain}")
        return False
    session.require(f"storage import {domain} --shared {DOMAINS / domain}")
    for tenant in tenants.TENANTS:
        for line in tenants.domain_grants(tenant, session.tenancy):
            session.require(line)
    return session.command("root", f"storage set {domain} --critical 16MiB").is_accepted


def download_findings(session: Session, disk: str, file: str) -> Iterator[Finding]:
    if session.model.files[file] not in (None, (FILES / file).read_bytes()):
        yield Finding("round-trip/download", f"the download of {disk} differs from the model")


def run(session: Session, actor: str, words: list[str]) -> bool:
    """Returns whether the round trip was completed."""

    def commands(*lines: str) -> bool:
        return all(session.command(actor, it).is_accepted for it in lines)

    kind, name = words[:2]
    vm, disk = session.view.find("vms", name), session.view.find("disks", name)
    before = describe(session)
    ignored: tuple[str, ...] = ()
    has_only_managed_disks = vm and len(session.view.disks_of(vm)) == len(vm["spec"].get("disks", []))
    match [kind, *words[2:]]:
        case ["preview", snapshot]:
            is_complete = commands(f"snapshot preview {name} {snapshot} --without-memory", f"snapshot undo {name}")
        case ["snapshot", snapshot]:
            create, restore, delete = (f"snapshot {it} {name} {snapshot}" for it in ("create", "restore", "delete"))
            is_complete = commands(create, f"vm set {name} --memory 96MiB", restore, delete)
        case ["backup"] if has_only_managed_disks:
            ignored = LOST_WITH_VM
            is_complete = commands(f"backup create {name}", f"vm delete {name}", f"backup restore {name}")
        case ["export", file] if has_only_managed_disks and not vm["spec"].get("kernel"):
            ignored = (*LOST_WITH_VM, "cluster", "metadata")
            restore = f"import {file} --name {name} --upload --keep all --storage data"
            is_complete = commands(f"vm export {name} {file}", f"vm delete {name}", restore)
        case ["download", copy]:
            if is_complete := commands(f"disk download {name} {copy}.raw"):
                session.report(download_findings(session, name, f"{copy}.raw"))
                upload = f"disk upload {copy}.raw --name {copy} --storage data"
                is_complete = commands(upload, f"disk delete {copy}")
        case ["detach"]:
            is_complete = reimport_domain(session, name)
        case ["move", domain] if disk:
            is_complete = commands(*(f"disk move {name} {it}" for it in (domain, disk["storage"])))
        case ["migrate"] if vm.get("host_name"):
            is_complete = commands(f"vm migrate {name} --wait", f"vm migrate {name} --to {vm['host_name']} --wait")
        case ["cluster", cluster] if vm:
            is_complete = commands(*(f"vm set {name} --cluster {it}" for it in (cluster, vm["cluster_name"])))
        case _:
            return False
    for vm_name, old in before.items() if is_complete else ():
        new = describe_vm(session, vm_name)
        keys = [it for it in old | new if old.get(it) != new.get(it) and not (vm_name == name and it in ignored)]
        if keys:
            changes = "; ".join(f"{it} from {old.get(it)} to {new.get(it)}" for it in keys)
            session.report([Finding(f"round-trip/{kind}", f"{vm_name} changed its {changes}")])
    return is_complete
