"""Moves a site of QUORATE_IMPORT_VMS (200), of which QUORATE_IMPORT_RUNNING (all) write, and prints their downtimes.

tools/tests/ovirt/run BINARIES import_scale
"""

import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

from harness import until, with_kvm
from import_harness import CLEAN_SHUTDOWN, ImportCase

COUNT = int(os.environ.get("QUORATE_IMPORT_VMS", "200"))
RUNNING = int(os.environ.get("QUORATE_IMPORT_RUNNING", COUNT))
# What describes a run or the site's own storage and hosts, and not the object.
OF_THE_SITE = {"creation_time", "start_time", "stop_time", "host", "status", "link", "actions", "href", "address", "port"}
OF_THE_SITE |= {"actual_size", "total_size", "image_id", "storage_domains", "disk_profile", "cpu_profile"}
# The plan drops a quota without limits.
OF_THE_SITE |= {"quota"}
LISTS = ["vms", "disks", "networks", "vnicprofiles", "clusters", "datacenters", "tags"]


def comparable(tree):
    if isinstance(tree, dict):
        return {name: comparable(it) for name, it in tree.items() if name not in OF_THE_SITE}
    if isinstance(tree, list):
        return sorted(map(comparable, tree), key=lambda it: it.get("id", "") if isinstance(it, dict) else "")
    return tree


@with_kvm
class Scale(ImportCase):
    maxDiff = None

    def timed(self, what, action):
        start = time.monotonic()
        result = action()
        print(f"{what}: {time.monotonic() - start:.0f} s", flush=True)
        return result

    def kill_after(self, line, writes):
        left = iter(range(writes, -1_000_000, -1))
        self.relay.on_write = lambda: next(left) or self.process.kill()
        code, outcomes, text = self.attempt(line)
        self.assertEqual(code, -9, text)
        self.reset_faults()
        return outcomes

    def test_a_site_moves(self):
        names, pool = [f"vm{number:03}" for number in range(COUNT)], ThreadPoolExecutor(4)
        self.site.cli("network create prod --vlan 100")
        # The target has one host.
        for it in self.sites():
            it.cli("cluster set Default --cpu-overcommit 10000")

        def create(number):
            # Not every kernel has VLANs, so the tagged network has no guests.
            nic = "--nic id=lan,network=ovirtmgmt"
            return self.source_vm(names[number], f"{nic} --tag tier{number % 3} --ha {number % 4 == 0}".lower(), False)

        ids = self.timed("create", lambda: list(pool.map(create, range(COUNT))))
        self.site.cli(f"affinity create pair --vms prefer-together --vm {names[0]} --vm {names[1]}")
        self.site.cli("vm create seed --image guest.raw --storage one --firmware bios --memory 32MiB")
        self.site.cli("template create seed base")
        self.site.cli("vm delete seed")
        running = names[:: COUNT // RUNNING][:RUNNING]

        def start(name):
            self.site.cli(f"vm start {name} --wait")
            until(f"{name} writes", lambda: self.last_write(self.site, name))

        self.timed("start", lambda: list(pool.map(start, running)))
        paths = LISTS + [f"vms/{vm}/{part}" for vm in ids for part in ["nics", "diskattachments", "tags"]]
        before = {path: comparable(self.site.json("GET", path)) for path in paths}
        self.timed("plan", lambda: self.plan(lambda it: not it["skip"]))
        outcomes = []
        for line in ["apply --plan plan.yaml", "sync", "cutover --all"]:
            for writes in [COUNT // 3, COUNT]:
                outcomes += self.kill_after(line, writes)
            outcomes += self.timed(line, lambda line=line: self.step(line))

        downtimes = {it["name"]: it["downtime_ms"] / 1000 for it in outcomes if "downtime_ms" in it}
        print(" ".join(f"{name}={seconds:.1f}" for name, seconds in sorted(downtimes.items())))
        seconds = sorted(downtimes.values())
        print(f"downtime of {len(seconds)} VMs: median {statistics.median(seconds):.1f} s, longest {seconds[-1]:.1f} s")
        self.assertEqual({it["host"] for it in self.site.show("vm list")}, {None})
        self.assertEqual({it["name"] for it in self.target.show("vm list") if it["host"] is not None}, set(running))
        self.timed("compare", lambda: list(pool.map(self.assert_equal_disks, names)))
        last_writes = list(pool.map(lambda name: self.last_write(self.target, name), running))
        self.assertTrue(all(it > CLEAN_SHUTDOWN for it in last_writes))
        print(f"each guest wrote {min(last_writes) - CLEAN_SHUTDOWN} to {max(last_writes) - CLEAN_SHUTDOWN} times")
        with self.subTest("templates"):
            templates = [self.site.json("GET", "templates"), self.target.get("templates")]
            self.assertEqual(*[sorted(it["id"] for it in listed["template"]) for listed in templates])
        for path in paths:
            with self.subTest(path):
                self.assertEqual(comparable(self.target.get(path)), before[path])
