"""Two projects share the hosts, a storage domain, a network and a repository, and neither sees the other.

These tests need a site of their own: tools/tests/admission/run BINARIES projects
"""

import contextlib
import csv
import functools
import http.client
import itertools
import json
import os
import re
import sqlite3
import subprocess
import unittest
from collections.abc import Iterator
from typing import Any

from harness import N2, OVIRT_PORT, TIMEOUT_S, V1_PORT, sh, site, until

HARDWARE = "--firmware bios --memory 64MiB --vcpus 1 --cpu host --size 1MiB"
EVENTS = "/v1/events?from=oldest&follow=false"
OVIRT = "/ovirt-engine/api"
UNUSED_ID = "11111111-2222-4333-8444-555555555555"
SHARED = {"host": "n1", "cluster": "Default", "domain": "shared", "network": "default", "repository": "vault"}


class Member:
    """The admin of a project. The user, the project and all of its objects have `name` in their names."""

    def __init__(self, name: str) -> None:
        self.name = name
        uses = "--cluster Default --domain shared --network default --repository vault"
        site().cli(f"project create {name} {uses} --vcpus 32")
        site().cli(f"user create {name}")
        self.token = site().cli(f"user token {name}")
        (site().dir / f"{name}.token").write_text(self.token)
        as_admin("POST /v1/role-assignments", {"role": "admin", "user": name, "scope": "project", "object": name})

    def cli(self, line: str) -> str:
        server = f"--server https://{N2}:{V1_PORT} --ca n1/data/identity/ca.pem --token-file {self.name}.token"
        return sh(f'cd {site().dir}; "$QUORATE_PROGRAMS/quorate" {server} {line}')

    def call(self, request: str, body: object = None) -> tuple[int, str]:
        return call(self.token, request, body)

    def items(self, path: str) -> Any:
        status, text = self.call(f"GET /v1/{path}")
        assert status == 200, f"{path}: {text}"
        return json.loads(text)["items"]

    def do_daily_jobs(self) -> None:
        name = self.name
        (site().dir / f"{name}.raw").write_bytes(name.encode().ljust(1 << 20))
        (site().dir / f"{name}.iso").write_bytes((bytes(32768) + b"\1CD001\1").ljust(1 << 20, b"\0"))
        for line in (
            f"disk upload {name}.raw --name {name}-upload",
            f"disk download {name}-upload {name}.copy",
            f"disk upload {name}.iso",
            f"security-group create {name}",
            f"security-group allow {name} in tcp 80",
            f"vm create {name} {HARDWARE} --nic id=net,network=default",
            f"vm nic {name} net --groups {name}",
            f"snapshot create {name} {name}",
            f"template create {name} {name}",
            f"vm create {name}-clone --template {name}",
            f"pool set {name} --template {name} --size 1",
            f"backup create {name}",
            f"backup restore {name} --as {name}-copy",
            f"vm create {name}-deleted {HARDWARE}",
            f"backup create {name}-deleted",
            f"vm delete {name}-deleted",
            f"vm start {name} --host n1 --wait",
            f"vm start {name}-clone --host n2 --wait",
            f"vm start {name}-copy --host n3 --wait",
        ):
            self.cli(line)

    @functools.cached_property
    def ids(self) -> dict[str, list[str]]:
        """By the name of the path parameter."""
        lists = {"vm": "vms", "disk": "disks", "template": "templates", "job": "jobs", "project": "projects"}
        lists |= {"task": "tasks", "backup": "repositories/vault/backups"}
        ids = {key: [str(it["id"]) for it in self.items(path)] for key, path in lists.items()}
        ids["task"] += [str(it["id"]) for it in self.items("backup-tasks")]
        assert all(ids.values()), ids
        return ids


@contextlib.contextmanager
def send(token: str, request: str, body: object = None) -> Iterator[http.client.HTTPResponse]:
    method, path = request.split()
    port = OVIRT_PORT if path.startswith(OVIRT) else V1_PORT
    with contextlib.closing(http.client.HTTPSConnection(N2, port, timeout=TIMEOUT_S, context=site().tls)) as connection:
        headers = {"Authorization": f"Bearer {token}", "Accept": "application/json"}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        yield connection.getresponse()


def read_until(response: http.client.HTTPResponse, end: str) -> str:
    lines = [""]
    while end not in lines[-1] and (line := response.readline()):
        lines.append(line.decode(errors="replace"))
    return "".join(lines)


def call(token: str, request: str, body: object = None) -> tuple[int, str]:
    with send(token, request, body) as response:
        return response.status, read_until(response, "event: synced")


def as_admin(request: str, body: object = None) -> Any:
    status, text = call(site().token, request, body)
    assert status == 200, f"{request}: {text}"
    return json.loads(text)


def names_in(path: str) -> set[str]:
    return {it["name"] for it in as_admin(f"GET /v1/{path}&consistency=linearizable")["items"]}


@functools.cache
def members() -> tuple[Member, Member]:
    directory = site().dir
    sh(f"mkdir {directory}/shared {directory}/vault")
    until("n2 knows the token", lambda: call(site().token, "GET /v1/status")[0] == 200)
    as_admin("POST /v1/storage", {"name": "shared", "place": {"shared": {"path": f"{directory}/shared"}}})
    site().cli(f"repository create vault --directory {directory}/vault >{directory}/sheet")
    site().cli(f"repository confirm vault --key-file {directory}/sheet")
    both = Member("apollo"), Member("zephyr")
    for member in both:
        member.do_daily_jobs()
    return both


def read_paths(owner: Member) -> Iterator[str]:
    """Every GET route, with the objects of `owner` and the shared ones."""
    for route, methods in as_admin("GET /v1/openapi.json")["paths"].items():
        if "get" in methods and route != "/v1/events":
            keys = re.findall(r"{(\w+)}", route)
            for values in itertools.product(*(owner.ids.get(key, [SHARED.get(key, owner.name)]) for key in keys)):
                yield route.format(**dict(zip(keys, values, strict=True)))
    yield from (EVENTS, "/v1/events?from=state", "/v1/vms?search=name=*", "/v1/search/vms?search=name=*")
    yield from (f"/v1/newest-backup?vm_id={vm}" for vm in owner.ids["vm"])
    yield from (f"/v1/{it}?q={owner.name}&sort=name&limit=9" for it in ("vms", "disks", "backup-coverage"))
    yield f"/v1/vms?project={owner.ids['project'][0]}"
    yield from (link["href"] for link in as_admin(f"GET {OVIRT}")["link"] if "?" not in link["href"])


class Projects(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        self.apollo, self.zephyr = members()

    def test_no_read_shows_a_name_or_an_id_of_the_other_project(self) -> None:
        leaks = []
        for member, other in itertools.permutations(members()):
            secrets = [other.name, *(it for key in ("vm", "disk", "template", "backup") for it in other.ids[key])]
            for path in sorted({*read_paths(member), *read_paths(other)}):
                status, text = member.call(f"GET {path}")
                # An error may repeat what the request said.
                found = [it for it in secrets if it in text and (status == 200 or it not in path)]
                if found or (status == 200 and any(f"/{it}" in path for it in secrets)):
                    leaks.append(f"{member.name}: {path}: {status} {found}")
        self.assertEqual(leaks, [])

    def test_a_member_reads_the_objects_and_the_history_of_the_project(self) -> None:
        lists = ["pools", "security-groups", "security-groups/apollo", "networks/default", "backup-status", "rows"]
        for path in [*(f"/v1/{it}" for it in lists), "/v1/events?from=state", f"{OVIRT}/vms"]:
            status, text = self.apollo.call(f"GET {path}")
            self.assertEqual((status, "apollo" in text), (200, True), f"{path}: {text}")
        for word in ("apollo-deleted", "VmDefined", "VmDeleted", "apollo-upload"):
            self.assertIn(word, self.apollo.call(f"GET {EVENTS}")[1])
        (project,) = self.apollo.items("projects")
        self.assertEqual(project["usage"]["vcpus"], len(self.apollo.items("vms")))
        self.assertEqual(self.apollo.items("projects/apollo/objects"), project["objects"])
        (owner,) = self.apollo.items(f"projects?objects=false&vm={self.apollo.items('vms')[0]['id']}")
        self.assertEqual((owner["name"], owner["objects"]), ("apollo", []))
        self.assertEqual(self.apollo.items("projects?vm=nosuch"), [])
        self.assertEqual((site().dir / "apollo.copy").read_bytes(), (site().dir / "apollo.raw").read_bytes())
        metric = 'quorate_project_quota{kind="limit",project="apollo",resource="vcpus"} 32'
        self.assertIn(metric, call(site().token, "GET /metrics")[1])

    def test_a_page_and_its_total_have_only_the_objects_of_the_project(self) -> None:
        for number in (10, 9, 100):
            self.apollo.cli(f"disk create apollo-page{number} --size 1MiB")
        self.zephyr.cli("disk create zephyr-page1 --size 1MiB")
        request = "GET /v1/disks?q=page&filter=content:data,vms:&sort=name&offset=1&limit=1&consistency=linearizable"
        for page in (json.loads(self.apollo.call(request)[1]), as_admin(f"{request}&project=apollo")):
            self.assertEqual(([it["name"] for it in page["items"]], page["total"]), (["apollo-page10"], 3))
        self.assertEqual(as_admin(request)["total"], 4)
        self.assertNotIn("total", as_admin("GET /v1/disks"))
        self.assertEqual(self.apollo.call("GET /v1/disks?limit=1&limits=1")[0], 400)
        summary = json.loads(self.apollo.call("GET /v1/backup-summary")[1])["item"]
        self.assertEqual(summary["coverage"], [{"coverage": "unscheduled", "vms": len(self.apollo.items("vms"))}])

    def test_the_row_of_a_vm_without_an_agent_has_its_address(self) -> None:
        (address,) = site().show("vm show apollo")["addresses"]
        self.assertIn(f'"addresses":["{address["ip"]}"]', self.apollo.call("GET /v1/rows")[1])

    def test_reports_come_from_the_warehouse_of_another_host_and_omit_the_other_project(self) -> None:
        with self.assertRaisesRegex(AssertionError, "no host has a responding data warehouse.*status dwhd"):
            self.apollo.cli("report uptime")
        database = site().dir / "dwh.db"
        options = [f"--database=sqlite:{database}", f"--socket={site().dir}/n1/run/hostd.sock"]
        dwhd = self.enterContext(subprocess.Popen([f"{os.environ['QUORATE_PROGRAMS']}/dwhd", *options]))
        self.addCleanup(dwhd.kill)
        until("dwhd is up to date", lambda: '"lag":null' in self.apollo.call("GET /v1/reports/uptime")[1])

        names = sorted({"apollo-deleted", *names_in("vms?project=apollo")})
        for rows in (
            json.loads(self.apollo.cli("-o json report uptime")),
            json.loads(site().cli("report uptime --project apollo -o json")),
            csv.DictReader(self.apollo.cli("report uptime --from 1h -o csv").splitlines()),
            csv.DictReader(self.apollo.call("GET /v1/reports/uptime/csv")[1].splitlines()),
        ):
            self.assertEqual([it["name"] for it in rows], names)
        for report in ("uptime", "changes", "backups", "projects"):
            self.assertIn("zephyr", json.dumps(as_admin(f"GET /v1/reports/{report}")))
            text = self.apollo.cli(f"report {report}")
            self.assertEqual(("apollo" in text, "zephyr" in text), (True, False), text)
        sentences = [it["description"] for it in json.loads(self.apollo.cli("report changes -o json"))]
        self.assertIn("Disk apollo-upload added to project apollo", sentences)
        statuses = {"hosts": 403, "capacity": 403, "storage/csv": 403, "usage": 200, "uptime?project=zephyr": 404}
        statuses |= {"nosuch": 404, "uptime?from=2999-01-01T00:00:00Z": 400, "uptime?from=yesterday": 400}
        self.assertEqual({it: self.apollo.call(f"GET /v1/reports/{it}")[0] for it in statuses}, statuses)

        self.check_local_and_remote_reports(f"sqlite:{database}")

        with contextlib.closing(sqlite3.connect(database, timeout=TIMEOUT_S)) as writer:
            writer.execute("BEGIN IMMEDIATE")
            self.apollo.cli("security-group create apollo-late")
            self.assertIn("has not recorded the latest events", self.apollo.cli("report changes 2>&1"))

    def check_local_and_remote_reports(self, database: str) -> None:
        rows = as_admin("GET /v1/reports/backups")["rows"]
        for line in ("-o json report backups", "report backups -o json"):
            self.assertEqual(json.loads(site().cli(f"{line} --database {database}")), rows)
        for source in (f"--database {database}", "--project apollo"):
            self.assertIn("repository: vault", site().cli(f"report backups -o yaml {source}"))
        self.assertRegex(site().cli("report --help"), "Usage: quorate report")
        with self.assertRaisesRegex(AssertionError, "covers the whole site; omit --project"):
            site().cli("--project apollo report capacity")
        quorate = f'env XDG_CONFIG_HOME={site().dir}/config "$QUORATE_PROGRAMS/quorate"'
        with self.assertRaisesRegex(AssertionError, "--project conflicts with --database"):
            sh(f"QUORATE_PROJECT=apollo QUORATE_DATABASE={database} {quorate} report uptime")

        server = f"--server https://{N2}:{V1_PORT} --ca n1/data/identity/ca.pem --token-file apollo.token"
        sh(f"cd {site().dir}; {quorate} login apollo {server}")
        # Only the local warehouse shows the other project.
        settings = f"mount -t tmpfs none /etc/default; echo QUORATE_DATABASE={database} >/etc/default/dwhd"
        for option, is_local in (("--context local", True), ("--context apollo", False), ("", False)):
            text = sh(f"unshare --mount sh -ec '{settings}; {quorate} report uptime {option}'")
            self.assertEqual(("apollo" in text, "zephyr" in text), (True, is_local), text)

    def test_event_filters_find_objects_by_name_or_explain_why_not(self) -> None:
        for cli in (site().cli, self.apollo.cli):
            for entity, kind in (("vm/apollo-deleted", "VmDeleted"), ("disk/apollo-upload", "DiskDefined")):
                self.assertIn(kind, cli(f"events --entity {entity}"))
        for options, text in (
            ("--entity domain/shared", "DomainDefined"),
            ("--entity template/apollo", "TemplateDefined"),
            ("--entity data_center/Default", "DataCenterCreated"),
            ("--actor root@host/n1 -o json", "ProjectDefined"),
            ("--entity vm/nosuch -o json", "cannot find vm/nosuch"),
            ("--actor user/nosuch", "user nosuch@local does not exist"),
            ("--entity network/nosuch", "no retained event matches"),
        ):
            self.assertIn(text, site().cli(f"events {options} 2>&1"))
        self.assertEqual(site().cli("events --actor user/apollo -o json 2>&1 >/dev/null"), "")
        self.assertIn("cannot find", self.apollo.cli("events --entity vm/zephyr-deleted 2>&1"))

    def test_events_since_a_time_are_the_end_of_the_log(self) -> None:
        for cli in (site().cli, self.apollo.cli):
            lines = cli("events -o json").splitlines()
            times = [json.loads(it)["at"] for it in lines]
            starts = {it: times.index(it) for it in (times[len(times) * 3 // 4], times[-1])} | {"1d": 0}
            for since, start in starts.items():
                # The log may have grown.
                found = cli(f"event list --since {since} -o json").splitlines()
                self.assertEqual(found[: len(lines) - start], lines[start:])
            self.assertEqual(cli("events --since 2999-01-01"), "")

    def test_health_counts_running_ha_vms_and_has_the_size_of_each_domain(self) -> None:
        def health() -> Any:
            return as_admin("GET /v1/health")

        self.assertEqual(health()["ha"], {"vms": 0, "protected": 0, "without_capacity": 0})
        site().cli(f"vm create stopped-ha {HARDWARE} --storage shared --ha")
        self.addCleanup(site().cli, "vm delete stopped-ha")
        site().cli("vm set apollo --ha")
        self.addCleanup(site().cli, "vm set apollo --ha false")
        until("the running VM is counted", lambda: health()["ha"]["vms"])
        # The VM was started without HA.
        self.assertEqual(health()["ha"], {"vms": 1, "protected": 0, "without_capacity": 0})

        until("the space is reported", lambda: all(it["total_bytes"] for it in health()["domains"]))
        domains, stats = {it["name"]: it for it in health()["domains"]}, os.statvfs(site().dir)
        total, free = stats.f_blocks * stats.f_frsize, stats.f_bavail * stats.f_frsize
        for name, is_shared in (("data", False), ("shared", True)):
            self.assertEqual((domains[name]["shared"], domains[name]["total_bytes"]), (is_shared, total))
            # Other programs share the file system.
            self.assertAlmostEqual(domains[name]["free_bytes"], free, delta=total / 10)

    def test_live_streams_omit_the_other_project(self) -> None:
        for number, path in enumerate(("/v1/rows", "/v1/events?from=state")):
            with send(self.apollo.token, f"GET {path}") as stream:
                read_until(stream, "event: synced")
                for member in (self.zephyr, self.apollo):
                    member.cli(f"vm create {member.name}-live{number} {HARDWARE}")
                text = read_until(stream, f"apollo-live{number}")
            self.assertIn(f"apollo-live{number}", text)
            self.assertNotIn("zephyr", text)

    def test_a_write_to_an_object_of_the_other_project_fails_as_if_it_did_not_exist(self) -> None:
        ids = self.zephyr.ids
        for request, body, existing, unused in (
            ("PATCH /v1/security-groups/@", "{}", "zephyr", "unused"),
            ("DELETE /v1/security-groups/@", "{}", "zephyr", "unused"),
            ("PATCH /v1/vms/apollo/nics/net", '{"security_groups": ["@"]}', "zephyr", "unused"),
            ("DELETE /v1/pools/@", "{}", "zephyr", "unused"),
            ("POST /v1/pools/@/take", "{}", "zephyr", "unused"),
            ("PUT /v1/pools/new", '{"template": "@", "size": 1}', "zephyr", "unused"),
            ("DELETE /v1/templates/@", "{}", "zephyr", "unused"),
            ("POST /v1/templates", '{"name": "new", "from": {"vm": "@"}}', "zephyr", "unused"),
            ("POST /v1/disks?project=@", '{"name": "new", "bytes": 1048576}', "zephyr", "unused"),
            ("POST /v1/disks", '{"name": "new", "copy_of": "@"}', "zephyr.iso", "unused"),
            ("PUT /v1/disks/@/content", "{}", ids["disk"][0], UNUSED_ID),
            ("POST /v1/vms/@/backups", "{}", "zephyr", "unused"),
            ("POST /v1/repositories/vault/backups/@/restore", '{"name": "new"}', ids["backup"][0], "1" * 64),
        ):
            results = []
            for name in (existing, unused):
                status, text = self.apollo.call(request.replace("@", name), json.loads(body.replace("@", name)))
                results.append((status, text.replace(name, "@")))
            with self.subTest(request):
                self.assertIn(results[0][0], range(400, 500), results)
                self.assertEqual(*results)

    def test_the_name_server_knows_the_project_of_each_address(self) -> None:
        (file,) = (site().dir / "n1/run").rglob("table.json")
        table = json.loads(file.read_text())
        projects = {it["name"]: table["projects"].get(it["ip"]) for it in table["records"]}
        expected = {it.name: int(it.ids["project"][0]) for it in members()} | {"web": None}
        self.assertEqual({name: projects[name] for name in expected}, expected)

    def test_a_restore_by_root_returns_to_the_project_and_its_domain(self) -> None:
        site().cli("backup restore zephyr-deleted")
        self.assertIn("zephyr-deleted", names_in("vms?project=zephyr"))
        self.assertNotIn("zephyr-deleted", names_in("vms?project=apollo"))
        disks = [it for it in self.zephyr.items("disks") if "zephyr-deleted" in it["vms"]]
        self.assertEqual([it["storage"] for it in disks], ["shared"])

    def test_the_project_of_root_filters_the_backups_but_is_only_the_target_of_a_restore(self) -> None:
        listed = json.loads(site().cli("--project apollo -o json backup list"))["items"]
        self.assertEqual([it["vm"] for it in listed], ["apollo", "apollo-deleted"])
        site().cli("project create heir --cluster Default --domain shared --network default --repository vault")
        site().cli(f"--project heir backup restore apollo-deleted --as inherited --backup {listed[1]['id']}")
        self.assertEqual(names_in("vms?project=heir"), {"inherited"})

    def test_the_project_of_root_filters_the_jobs_and_the_tasks(self) -> None:
        for noun in ("job", "task"):
            listed = json.loads(site().cli(f"--project apollo -o json {noun} list --all"))["items"]
            self.assertLessEqual({"apollo-upload", "apollo-deleted"}, {it["subject"] for it in listed})
            self.assertNotIn("zephyr", json.dumps(listed))
            self.assertIn("zephyr-upload", site().cli(f"{noun} list --all"))

    def test_attaching_a_disk_of_the_site_names_its_new_project(self) -> None:
        site().cli("project create shop --cluster Default --domain shared --network default")
        site().cli(f"--project shop vm create till {HARDWARE} --storage shared")
        site().cli("disk create receipts --size 1MiB --storage shared")
        self.assertIn("now belongs to project shop", site().cli("disk attach receipts till 2>&1"))
        site().cli("disk detach receipts till")
        self.assertIn("receipts", names_in("disks?project=shop"))
        self.assertNotIn("now belongs", site().cli("disk attach receipts till 2>&1"))

    def test_a_restore_follows_a_renamed_cluster_and_rejects_a_deleted_one(self) -> None:
        for line in (
            "cluster create old --isolated",
            f"vm create tenant {HARDWARE} --cluster old --storage shared",
            "backup create tenant",
        ):
            site().cli(line)
        cluster = site().show("vm show tenant")["cluster"]
        for line in ("vm delete tenant", "cluster set old --rename new", "cluster create old"):
            site().cli(line)
        site().cli("backup restore tenant --storage shared")
        self.assertEqual(site().show("vm show tenant")["cluster"], cluster)
        site().cli("vm delete tenant")
        until("the cluster is deleted", lambda: call(site().token, "DELETE /v1/clusters/new")[0] == 200)
        with self.assertRaisesRegex(AssertionError, "--cluster"):
            site().cli("backup restore tenant")
        site().cli("backup restore tenant --cluster Default")

    def test_the_tenant_of_an_isolated_cluster_sees_only_its_addresses_on_a_listed_network(self) -> None:
        for line in ("cluster create gemini --isolated", "user create gemini"):
            site().cli(line)
        site().cli("role grant admin --user gemini --cluster gemini")
        token, show = site().cli("user token gemini"), "GET /v1/networks/default?consistency=linearizable"
        until("the network is denied", lambda: call(token, show)[0] == 403)
        site().cli("role grant operator --user gemini --network default")
        site().cli(f"vm create gemini {HARDWARE} --cluster gemini --storage shared --nic id=net,network=default")
        until("the network is shown", lambda: call(token, show)[0] == 200)
        addresses = json.loads(call(token, show)[1])["item"]["addresses"]
        self.assertEqual([it["vm_name"] for it in addresses], ["gemini"])

    def test_a_denial_does_not_advise_a_role_that_shows_all_projects(self) -> None:
        status, text = self.apollo.call("GET /v1/hosts")
        self.assertEqual(status, 403)
        self.assertNotIn("role grant", text)
