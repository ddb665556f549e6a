"""The site as root sees it at one seq."""

import json
from collections.abc import Iterator

from client import Client, Json
from findings import Finding, Timeout, Unavailable

LISTS = (
    *("vms", "disks", "storage", "hosts", "clusters", "data-centers", "networks", "security-groups", "port-forwards"),
    *("templates", "pools", "affinity-groups", "backup-schedules", "quotas", "jobs", "backup-tasks"),
)
STEADY_STATUSES = ("Down", "Up", "Paused", "Suspended")
START_ALARMS = ("no host can run VM {}:", "VM {} cannot start yet:")


def owner(name: str) -> str:
    """The name of each object starts with its owner: a tenant, or `ops` for the site's administrators."""
    return name.partition("-")[0]


class View:
    def __init__(self, client: Client) -> None:
        self.seq = current_seq(client)
        self.lists: dict[str, list[Json]] = {it: client.get(it)["items"] for it in LISTS}
        for network in self["networks"]:
            if network.get("used_addresses"):
                network |= client.get(f"networks/{network['name']}")["item"]
        self.snapshots: dict[str, list[Json]] = {
            vm["id"]: client.get(f"vms/{vm['id']}/snapshots")["item"]["snapshots"] for vm in self["vms"]
        }
        waiting = [it["id"] for it in self["vms"] if waits_for_host(it)]
        self.status = json.dumps(client.get("status")) if waiting else ""
        # The alarms are limited in number, and only the leader's include failed preflight checks.
        self.unplaceable = {it for it in waiting if client.get(f"vms/{it}/why")["item"]["waiting"]}
        if current_seq(client) != self.seq:
            raise Unavailable("the state changes continuously")

    def __getitem__(self, kind: str) -> list[Json]:
        return self.lists[kind]

    def find(self, kind: str, key: object) -> Json:
        """Returns the object with this name or ID, or an empty one."""
        return next((it for it in self[kind] if key is not None and key in (it.get("name"), it.get("id"))), {})

    def disks_of(self, vm: Json) -> dict[str, Json]:
        """Returns the managed disks that exist, by device ID."""
        devices = vm.get("spec", {}).get("disks", [])
        return {it["id"]: disk for it in devices if (disk := self.find("disks", it["path"].removeprefix("disk:")))}

    def snapshot(self, vm: Json, name: str | None) -> Json:
        return next((it for it in self.snapshots.get(vm.get("id", ""), []) if it["name"] == name), {})

    def active_jobs(self) -> list[Json]:
        return [it for it in self["jobs"] if it["status"] in ("waiting", "running")]

    def activity(self) -> Iterator[str]:
        for it in (*self.active_jobs(), *self["backup-tasks"]):
            if it["status"] not in ("done", "failed"):
                yield json.dumps(it)
        for vm in self["vms"]:
            is_stopping = vm["status"] in ("Up", "Paused") and vm["desired"] == "power_off"
            is_steady = vm["status"] in STEADY_STATUSES or (waits_for_host(vm) and self.explains_wait(vm))
            if not is_steady or vm["migration"] or is_stopping:
                yield f"VM {vm['name']} is {vm['status']} on {vm['host_name']}, with the last exit {vm['last_exit']}"

    def explains_wait(self, vm: Json) -> bool:
        has_alarm = any(it.format(vm["name"]) in self.status for it in START_ALARMS)
        # A guest that exits at each start is restarted without end, with a growing delay.
        return bool(vm.get("setback")) or has_alarm or vm["id"] in self.unplaceable


def waits_for_host(vm: Json) -> bool:
    return vm["status"] == "WaitForLaunch" and not vm["host"]


def current_seq(client: Client) -> int:
    return client.get("spm?consistency=linearizable")["applied_seq"]


def read_view(client: Client) -> View:
    for _ in Timeout.polls():
        try:
            return View(client)
        except Unavailable as error:
            cause = str(error)
    raise Finding("site/unavailable", cause)
