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
        # Only the leader has the alarm for a VM that fits on no host.
        hosts = [it["name"] for it in self["hosts"]] if any(map(waits_for_host, self["vms"])) else []
        self.statuses = json.dumps([client.get("status", f"root@{it}") for it in hosts])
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
            # A guest that exits at each start is restarted without end, with a growing delay.
            has_cause = vm.get("setback") or f"no host can run VM {vm['name']}:" in self.statuses
            is_steady = vm["status"] in STEADY_STATUSES or (waits_for_host(vm) and has_cause)
            if not is_steady or vm["migration"] or is_stopping:
                yield f"VM {vm['name']} is {vm['status']}"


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
