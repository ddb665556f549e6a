"""Two tenants, as projects or as isolated clusters, and the checks that neither sees or affects the other."""

import re
from collections.abc import Iterator
from contextlib import suppress

from client import Client, Json, Outcome
from findings import Finding, Unavailable
from invariants import nics
from view import View, owner

TENANTS = ("red", "blue")
OTHER_TENANT = dict(zip(TENANTS, reversed(TENANTS)))
LIMITS = "--vcpus 12 --memory 2GiB --storage 1GiB"
# The fields that only a command changes.
DEFINITIONS = {
    "vms": ("name", "spec", "cluster", "metadata"),
    "disks": ("name", "bytes", "storage", "vms"),
    "security-groups": ("rules", "nic_count"),
    "templates": ("disks",),
    "networks": ("subnet",),
}


def setup_commands(tenant: str, tenancy: str) -> Iterator[str]:
    yield f"user create {tenant}"
    if tenancy == "projects":
        resources = f"--cluster Default --network {tenant}-net --repository vault {domain_options(tenant)}"
        yield f"project create {tenant}-project {resources} {LIMITS}"
        yield f"role grant admin --user {tenant} --project {tenant}-project"
        return
    yield f"cluster create {tenant}-cluster --isolated"
    yield f"quota set {tenant}-cluster {LIMITS}"
    yield f"role grant admin --user {tenant} --cluster {tenant}-cluster"
    yield f"role grant operator --user {tenant} --network {tenant}-net"
    yield from domain_grants(tenant, tenancy)


def domain_options(tenant: str) -> str:
    return f"--domain data --domain {tenant}-store"


def domain_grants(tenant: str, tenancy: str) -> Iterator[str]:
    if tenancy == "projects":
        yield f"project set {tenant}-project {domain_options(tenant)}"
    else:
        yield f"role grant operator --user {tenant} --storage data"
        yield f"role grant admin --user {tenant} --storage {tenant}-store"


def foreign_names(tenant: str, text: str) -> set[str]:
    return set(re.findall(rf"\b{OTHER_TENANT[tenant]}-[a-z0-9]+", text))


def check_command(tenant: str, words: list[str], outcome: Outcome, before: View, after: View) -> Iterator[Finding]:
    named = foreign_names(tenant, " ".join(words))
    if named and outcome.is_accepted:
        yield Finding("tenant/access", f"{tenant} may use {sorted(named)}")
    if leaked := foreign_names(tenant, outcome.output + outcome.error) - named:
        yield Finding("tenant/response", f"the response to {tenant} names {sorted(leaked)}")
    for kind, fields in DEFINITIONS.items():
        for old in before[kind]:
            new = after.find(kind, old.get("id", old["name"]))
            if old["name"] in named and any(old.get(it) != new.get(it) for it in fields):
                yield Finding("tenant/effect", f"{tenant} changed {old['name']}")


def removed_restrictions(old: Json, new: Json) -> Iterator[str]:
    if (groups := old.get("security_groups")) and not new.get("security_groups"):
        yield f"--groups={','.join(groups)}"
    if (rate := old.get("rate_out_kbps")) and not new.get("rate_out_kbps"):
        yield f"--rate-out={rate // 1000}Mbit"


def check_restrictions(client: Client, tenant: str, before: View, after: View) -> Iterator[Finding]:
    """A tenant that removed a filter or a limit from a NIC must be permitted to set it."""
    for vm in after["vms"]:
        for old, new in zip(nics(before.find("vms", vm["id"])), nics(vm)):
            for flag in removed_restrictions(old, new) if old.get("network") == new.get("network") else ():
                if client.run(tenant, ["--dry-run", "vm", "nic", vm["name"], new["id"], flag]).http_status == 403:
                    yield Finding("tenant/restriction", f"{tenant} removed {flag} of {vm['name']}, but may not set it")


def check_ownership(client: Client, before: View, after: View) -> Iterator[Finding]:
    """A tenant's new or restored VM is its own, on its own domains, regardless of who created it."""
    for disk in after["disks"]:
        if (tenant := owner(disk["name"])) in TENANTS and disk["storage"] not in ("data", f"{tenant}-store", "", None):
            yield Finding("tenant/domain", f"{disk['name']} is on {disk['storage']}")
    for vm in after["vms"]:
        if (tenant := owner(vm["name"])) in TENANTS and not before.find("vms", vm["id"]):
            with suppress(Unavailable):
                if client.request(f"/v1/vms/{vm['id']}", tenant)[0] in (403, 404):
                    yield Finding("tenant/owner", f"{vm['name']} does not belong to {tenant}")


def check_visibility(client: Client, routes: list[str], view: View) -> Iterator[Finding]:
    """Reads every list, and every route of the shared objects and of one VM and disk of the other tenant."""
    for tenant in TENANTS:
        values = {"{domain}": "data", "{repository}": "vault", "{host}": "h1", "{project}": f"{tenant}-project"}
        for parameter, kind in (("{vm}", "vms"), ("{disk}", "disks"), ("{template}", "templates")):
            values.update((parameter, it["id"]) for it in view[kind] if owner(it["name"]) == OTHER_TENANT[tenant])
        for path in routes:
            for parameter, value in values.items():
                path = path.replace(parameter, value)
            with suppress(Unavailable):
                if "{" not in path and (names := foreign_names(tenant, str(client.request(path, tenant)[1]))):
                    yield Finding("tenant/visibility", f"GET {path} shows {sorted(names)} to {tenant}")
