"""`quorate import ovirt` moves running guests to a second site. qemu-img compares their disks."""

import re
import signal
import threading

from harness import MIB, new_disk, sh, succeeds, until, with_kvm
from import_harness import CLEAN_SHUTDOWN, ImportCase
from ovirtsdk4 import types as t

NIC = "--nic id=lan,network=ovirtmgmt"


def is_data(request):
    return request.command == "GET" and "Range" in request.headers


@with_kvm
class Cutover(ImportCase):
    def assert_moved(self, name):
        self.assertEqual((self.runs_on(name), self.phase(name)), ([self.target], "moved"))
        self.assertTrue(self.last_write(self.target, name) & CLEAN_SHUTDOWN)
        self.assert_equal_disks(name)
        self.assertEqual(self.site.show(f"vm show {name}")["spec"]["disks"], [])

    def assert_one_runner(self, name):
        """The target lets the VM start only when the source is down and has no disk."""
        source = self.site.show(f"vm show {name}")
        if succeeds(lambda: self.target.cli(f"--dry-run vm start {name}")):
            self.assertEqual((source["host"], source["spec"]["disks"]), (None, []))
        self.assertLess(len(self.runs_on(name)), 2)

    def test_a_guest_moves_and_returns(self):
        vm = self.source_vm("mover", f"{NIC} --ha true")
        before = self.site.json("GET", f"vms/{vm}/nics"), self.site.json("GET", f"vms/{vm}/diskattachments")
        self.plan_and_apply()
        self.assertEqual({method for method, route in self.engine.requests if route[0] != "/"}, {"GET"})
        self.step("sync mover")
        self.assertFalse(succeeds(lambda: self.target.cli("vm start mover --no-wait")))
        self.step_fails("finish mover", "--force")
        [outcome] = self.step("cutover mover")
        self.assertGreater(outcome["downtime_ms"], 0)
        self.assert_moved("mover")
        self.assertEqual(self.site.json("GET", f"vms/{vm}")["high_availability"]["enabled"], "false")
        self.assertEqual(self.target.get(f"vms/{vm}/nics")["nic"][0]["mac"], before[0]["nic"][0]["mac"])
        [nic] = self.target.show("vm show mover")["spec"]["nics"]
        self.assertEqual((nic["network"], nic.get("link_down", False)), ("ovirtmgmt", False))

        self.step_fails("rollback mover", "--discard-changes")
        self.assertEqual(self.runs_on("mover"), [self.target])
        self.step("rollback mover --discard-changes")
        until("the source runs", lambda: self.runs_on("mover") == [self.site])
        after = self.site.json("GET", f"vms/{vm}/nics"), self.site.json("GET", f"vms/{vm}/diskattachments")
        self.assertEqual(after, before)
        self.assertEqual(self.site.json("GET", f"vms/{vm}")["high_availability"]["enabled"], "true")
        self.assertFalse(succeeds(lambda: self.target.cli("vm start mover --no-wait")))
        self.step_fails("sync mover", "--overwrite")
        self.assertEqual(self.open_backups(vm), [])

    def test_the_importer_is_killed_after_each_write(self):
        vm = self.source_vm("killed", f"{NIC} --ha true")
        self.plan()
        counts = {"apply": self.kill_at_each_write("apply --plan plan.yaml", lambda: None)[0]}
        for line in ["sync killed", "cutover killed"]:
            counts[line], _ = self.kill_at_each_write(line, lambda: self.assert_one_runner("killed"))
        self.assert_moved("killed")
        line = "rollback killed --discard-changes"
        counts[line], _ = self.kill_at_each_write(line, lambda: self.assert_one_runner("killed"))
        until("the source runs", lambda: self.runs_on("killed") == [self.site])
        self.step("cutover killed --overwrite")
        self.assert_moved("killed")
        self.assertEqual(self.open_backups(vm), [])
        print(counts)
        self.assertGreater(min(counts.values()), 4)

    def test_a_start_on_the_source_during_the_last_copy_ends_the_cutover(self):
        self.source_vm("restarted")
        self.plan_and_apply()

        def intercept(request):
            if request.route.endswith("/finalize") and "backups" in request.route and not self.runs_on("restarted"):
                self.site.cli("vm start restarted --wait")
                self.site.cli("vm stop restarted --power-off --wait")

        self.engine.intercept = intercept
        self.step_fails("cutover restarted", "was started on the source")
        self.assertEqual((self.runs_on("restarted"), self.phase("restarted")), ([], "cutting_over"))
        self.reset_faults()
        self.step("cutover restarted")
        self.assert_moved("restarted")

    def test_a_guest_that_ignores_the_shutdown_or_cannot_start_here_keeps_running(self):
        self.guest("deaf")
        self.names.append("deaf")
        self.site.cli("vm start deaf --wait")
        self.plan_and_apply()
        preview = '<snapshots><snapshot id="1"><snapshot_type>preview</snapshot_type></snapshot></snapshots>'
        self.engine.intercept = lambda request: (200, preview) if request.route.endswith("/snapshots") else None
        self.step_fails("cutover deaf", "previews a snapshot")
        self.reset_faults()
        self.target.cli("vm set deaf --memory 2TiB")
        self.step_fails("cutover deaf", "it was not stopped")
        self.target.cli("vm set deaf --memory 64MiB")
        self.step_fails("cutover deaf --shutdown-timeout 1s", "--power-off")
        self.assertEqual(self.runs_on("deaf"), [self.site])
        self.addCleanup(lambda: self.target.cli("vm stop deaf --power-off --no-wait"))
        self.step("cutover deaf --shutdown-timeout 1s --power-off")
        self.assertEqual(self.runs_on("deaf"), [self.target])

    def test_vms_with_a_shared_disk_or_an_affinity_group_move_together(self):
        ids = [self.source_vm(name, start=False) for name in ["left", "right", "friend"]]
        shared = self.disks.add(new_disk("quorum", format=t.DiskFormat.RAW, shareable=True))
        self.reach(self.disks.disk_service(shared.id), "ok")
        self.site.cli("disk upload password --name seeded --storage one")
        for vm, disk in [(ids[0], shared.id), (ids[1], shared.id), (ids[1], self.site.show("disk show seeded")["id"])]:
            attachment = t.DiskAttachment(disk=t.Disk(id=disk), read_only=disk != shared.id)
            self.vms.vm_service(vm).disk_attachments_service().add(attachment)
        self.site.cli("affinity create friend --vms together --vm right --vm friend")
        self.site.cli("vm start left --wait")
        until("left writes", lambda: self.last_write(self.site, "left"))
        self.plan_and_apply()
        self.step_fails("cutover left", "share disk")
        self.step_fails("cutover left right", "affinity group")
        self.step("cutover left right --split-groups")
        self.assert_moved("left")
        self.assert_equal_disks("right")
        self.assertEqual(self.runs_on("right"), [])
        self.step_fails("rollback right", "share disk")


class Sync(ImportCase):
    def synced(self, name):
        vm = self.source_vm(name, start=False)
        self.plan_and_apply()
        self.step(f"sync {name}")
        return vm

    def write_on_source(self, name, pattern):
        """Without a guest, so that these tests also run without KVM."""
        path = self.site.cli(f"disk paths {self.disks_of(name)[0]}").split()[0]
        sh(f"qemu-io -c 'write -P {pattern} 3M 128k' -c 'write -z 10M 1M' {path}")

    def test_a_rollback_needs_its_direct_lun_attached_on_the_source_and_free_here(self):
        """No VM starts, so no host opens the LUN."""
        vm, wwid = self.source_vm("direct", start=False), "36001405d6c6cbbe"
        storage = t.HostStorage(type=t.StorageType.FCP, logical_units=[t.LogicalUnit(id=wwid)])
        attachments = self.vms.vm_service(vm).disk_attachments_service()
        lun = attachments.add(t.DiskAttachment(disk=t.Disk(name="data", lun_storage=storage))).id
        self.addCleanup(self.disks.disk_service(lun).remove)
        self.plan_and_apply()
        self.step("cutover direct")

        attachments.attachment_service(lun).remove()
        self.step_fails("rollback direct", "no longer attached on the source")
        attachments.add(t.DiskAttachment(disk=t.Disk(id=lun), active=False))

        self.target.cli(f"vm hotunplug direct disk-{lun[:8]} --no-wait")
        self.target.cli(f"vm create writer --firmware bios --disk id=data,path=lun:{wwid}")
        self.step_fails("rollback direct", "is attached to VM writer")
        self.assertEqual(self.phase("direct"), "moved")
        self.target.cli("vm delete writer")
        self.step("rollback direct")
        self.assertTrue(attachments.attachment_service(lun).get().active)

    def test_a_second_pass_copies_only_the_changes_and_a_lost_checkpoint_everything(self):
        vm = self.synced("twice")
        self.write_on_source("twice", 1)
        self.assertIn("128", self.step("sync twice")[0]["text"])
        self.assert_equal_disks("twice")
        self.write_on_source("twice", 2)
        for checkpoint in self.site.json("GET", f"vms/{vm}/checkpoints")["checkpoint"]:
            self.site.json("DELETE", f"vms/{vm}/checkpoints/{checkpoint['id']}")
        self.assertIn("MiB", self.step("sync twice")[0]["text"])
        self.assert_equal_disks("twice")

    def test_an_expired_session_a_lock_and_a_restart_of_the_engine_are_retried(self):
        vm = self.synced("patient")
        self.write_on_source("patient", 3)
        locked = 409, "<fault><detail>[Cannot backup VM: The following disks are locked: a.]</detail></fault>"
        faults = {r"POST vms/.*/backups": [locked] * 2, "POST imagetransfers": [(401, "")], "GET disks/": [(503, "")]}
        faults |= {r"GET /images/[^/]*$": [(403, "expired"), (502, "")]}

        def intercept(request):
            left = [it for route, it in faults.items() if it and re.match(route, f"{request.command} {request.route}")]
            return left[0].pop() if left else None

        self.engine.intercept = intercept
        self.step("sync patient")
        self.assertEqual(list(faults.values()), [[]] * 4)
        self.assert_equal_disks("patient")
        self.assertEqual(self.open_backups(vm), [])

    def test_wrong_data_and_wrong_changes_are_found(self):
        vm = self.source_vm("damaged", start=False)
        self.plan_and_apply()

        def flip_a_byte(request):
            status, body, headers = request.forward()
            return status, bytes([body[0] ^ 1]) + body[1:] if is_data(request) else body, headers

        self.engine.intercept = flip_a_byte
        self.step_fails("sync damaged", "differs from the source")
        self.assertRegex(self.target.cli(f"import ovirt {self.engine.url} status"), "damaged .* failed: .*differs")
        self.assertEqual(self.open_backups(vm), [])
        self.reset_faults()
        self.step("sync damaged")
        self.write_on_source("damaged", 4)
        clean = f'[{{"start": 0, "length": {16 * MIB}, "dirty": false}}]'
        self.engine.intercept = lambda request: (200, clean) if "context=dirty" in request.path else None
        self.step_fails("sync damaged --verify-all", "differs from the source")
        self.reset_faults()
        self.step("sync damaged")
        self.assert_equal_disks("damaged")
        self.assertIn("MiB", self.step("sync damaged --full")[0]["text"])

    def test_a_full_domain_is_an_error_that_leaves_no_backup_open(self):
        vm = self.source_vm("large", start=False)
        self.plan_and_apply()
        self.target.cli("storage set data --critical 1000TiB")
        try:
            self.step_fails("sync large", "data")
        finally:
            self.target.cli("storage set data --critical 1GiB")
        self.assertEqual(self.open_backups(vm), [])
        self.step("sync large")
        self.assert_equal_disks("large")

    def test_changed_hardware_needs_apply_and_a_grown_disk_does_not(self):
        self.synced("grown")
        self.site.cli(f"disk resize {self.disks_of('grown')[0]} 32MiB")
        self.step("sync grown")
        self.assertEqual(self.target.show(f"disk show {self.disks_of('grown')[0]}")["bytes"], 32 * MIB)
        self.site.cli(f"vm hotplug grown {NIC} --no-wait")
        self.step_fails("cutover grown", "`apply`")
        self.plan_and_apply()
        self.step("cutover grown")
        self.assert_equal_disks("grown")
        self.assertEqual(len(self.target.show("vm show grown")["spec"]["nics"]), 1)

    def test_a_second_importer_is_rejected_and_an_interrupt_finalizes_the_backup(self):
        vm = self.source_vm("busy", start=False)
        self.plan_and_apply()
        copying, released = threading.Event(), threading.Event()
        self.addCleanup(released.set)

        def stall(request):
            if is_data(request):
                copying.set()
                released.wait()

        self.engine.intercept = stall
        first = self.launch("sync busy")
        self.assertTrue(copying.wait(120))
        self.step_fails("sync busy", "another importer")
        self.assertEqual(len(self.open_backups(vm)), 1)
        first.send_signal(signal.SIGINT)
        self.assertIn("interrupted", first.communicate()[1])
        self.assertEqual((self.open_backups(vm), self.target.show("job list")), ([], []))
