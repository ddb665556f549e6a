"""Checks of one state of the site, and of the change that one command made."""

import os
from collections.abc import Iterator

from client import Client, Json
from disks import DiskModel
from findings import Finding
from hosts import command_lines
from view import View, waits_for_host
from volumes import UUID


def nics(vm: Json) -> list[Json]:
    return vm.get("spec", {}).get("nics", [])


def references(view: View) -> Iterator[tuple[str, str, object]]:
    """Yields the referrer, and the kind and key of its target."""
    for vm in view["vms"]:
        yield from ((vm["name"], "clusters", vm["cluster"]), (vm["name"], "hosts", vm["host"]))
        for nic in nics(vm):
            yield vm["name"], "networks", nic.get("network")
            yield from ((vm["name"], "security-groups", it) for it in nic.get("security_groups", []))
        paths = [it["path"] for it in vm["spec"].get("disks", [])]
        yield from ((vm["name"], "disks", it.removeprefix("disk:")) for it in paths if it.startswith("disk:"))
    for disk in view["disks"]:
        yield from ((disk["name"], "vms", it) for it in disk["vms"])
    for network in view["networks"]:
        yield from ((network["name"], "vms", it["vm"]) for it in network.get("addresses", []))
    for group in view["security-groups"]:
        yield from ((group["name"], "security-groups", it.get("group")) for it in group["rules"])
    for group in view["affinity-groups"]:
        yield from ((group["name"], kind, it) for kind in ("vms", "hosts") for it in group[kind])
    for schedule in view["backup-schedules"]:
        yield from ((schedule["name"], "vms", it) for it in schedule["vms"] + schedule["excluded"])
    yield from ((f"port {it['port']}", "vms", it["vm"]) for it in view["port-forwards"])
    yield from ((it["name"], "templates", it["template"].partition("@")[0]) for it in view["pools"])


def check_references(view: View, lost_disks: set[str]) -> Iterator[Finding]:
    """VMs stay defined when their domain is removed, so they may refer to `lost_disks`."""
    for referrer, kind, key in references(view):
        if key is not None and key not in lost_disks and not view.find(kind, key):
            yield Finding(f"reference/{kind}", f"{referrer} refers to {key}, which does not exist")
    for vm in view["vms"]:
        for disk in view.disks_of(vm).values():
            place = view.find("storage", disk["storage"]).get("place", {})
            host = view.find("hosts", place.get("local", {}).get("host"))
            if host and host["cluster"] != vm["cluster"]:
                yield Finding("reference/local-disk", f"{vm['name']} has {disk['name']} on a host of another cluster")


def identities(view: View, model: DiskModel, vm: Json) -> Iterator[tuple[str, object]]:
    smbios = vm["spec"].get("smbios") or {}
    yield from (("uuid", smbios.get("uuid") or vm["id"]), ("serial", smbios.get("serial")))
    yield from (("mac", it.get("mac")) for it in nics(vm))
    yield from (("address", (it["network"], it["ip"])) for it in vm.get("addresses", []))
    yield "tpm", model.tpm_state(view, vm)


def check_identities(view: View, model: DiskModel) -> Iterator[Finding]:
    holders: dict[object, str] = {}
    for vm in view["vms"]:
        for kind, value in identities(view, model, vm):
            if value and (holder := holders.setdefault((kind, value), vm["name"])) != vm["name"]:
                yield Finding(f"identity/{kind}", f"{holder} and {vm['name']} share {value}")


def check_transition(words: list[str], before: View, after: View) -> Iterator[Finding]:
    for vm in before["vms"]:
        if vm["status"] == "Suspended" and not after.find("vms", vm["id"]):
            yield Finding("loss/saved-memory", f"{vm['name']} was deleted with its saved memory")
        if vm.get("metadata", {}).get("delete_protected") and words[0] == "disk":
            for disk in before.disks_of(vm).values():
                if disk["with_vm"] and vm["name"] not in after.find("disks", disk["id"]).get("vms", []):
                    yield Finding("loss/protected-disk", f"{vm['name']} is protected, but lost {disk['name']}")
    for group in after["affinity-groups"]:
        had_hosts = before.find("affinity-groups", group["id"]).get("hosts")
        if group["with_hosts"] == "together" and group["vms"] and had_hosts and not group["hosts"]:
            yield Finding("reference/affinity-host", f"{group['name']} lost the last host on which its VMs may run")
    for center in after["data-centers"]:
        is_attached = any(after.find("storage", it).get("status") != "Detached" for it in center["storage"])
        if is_attached and not center["hosts"] and before.find("data-centers", center["id"]).get("hosts"):
            yield Finding("reference/stranded-domain", f"{center['name']} has domains, but lost its last host")


def check_job_failures(before: View, after: View) -> Iterator[Finding]:
    """A slow machine can make a job lose its lease, but cannot make qemu-img reject a valid image."""
    for job in after["jobs"]:
        if job["status"] == "failed" and "qemu-img" in (job["detail"] or "") and job not in before["jobs"]:
            yield Finding("job/failed", f"{job['kind']} of {job['subject']}: {job['detail']}")


def vmm_mismatch(client: Client) -> object:
    vms = client.get("vms?consistency=linearizable")["items"]
    expected = sorted(it["id"] for it in vms if it["status"] not in ("Down", "Suspended") and not waits_for_host(it))
    vmms = [" ".join(it[1:]) for it in command_lines() if os.path.basename(it[0]) == "vmm"]
    actual = sorted(found[0] for it in vmms if (found := UUID.search(it)))
    return expected != actual and f"the running VMs are {expected}, but the VMMs are {vmms}"
