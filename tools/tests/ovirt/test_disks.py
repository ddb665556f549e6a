"""Disks, their snapshots and transfers, OVF and export domains. qemu-img, imageio and `quorate import` are the oracles."""

import json
import random
import uuid
from pathlib import Path
from urllib.parse import urlparse

from harness import API, MIB, Case, by_name, names, new_disk, sh, until, with_kvm
from ovirt_imageio import client
from ovirtsdk4 import types as t

RAW, COW = t.DiskFormat.RAW, t.DiskFormat.COW


class StorageCase(Case):
    def transfer(self, direction, **elements):
        transfers = self.system.image_transfers_service()
        added = transfers.add(t.ImageTransfer(direction=t.ImageTransferDirection(direction), **elements))
        service = transfers.image_transfer_service(added.id)
        until("the transfer is ready", lambda: str(service.get().phase) == "transferring")
        return service, added.transfer_url

    def attach(self, vm, disk, **elements):
        elements = {"interface": t.DiskInterface.VIRTIO} | elements
        return vm.disk_attachments_service().add(t.DiskAttachment(disk=disk, **elements)).id

    def write(self, disk, command):
        sh(f"qemu-io -c '{command}' {self.site.cli(f'disk paths {disk}').splitlines()[0]}")
        return self.site.content(disk)

    def snapshot(self, vm, **elements):
        added = vm.snapshots_service().add(t.Snapshot(description="test", **elements))
        return vm.snapshots_service().snapshot_service(added.id), added.id

    def attachments(self, vm):
        return {it.id: (it.active, it.bootable, str(it.interface)) for it in vm.disk_attachments_service().list()}


class Disks(StorageCase):
    def test_elements_of_disks_and_domains(self):
        domains = self.system.storage_domains_service()
        before = by_name(domains, "two")
        added = self.disks.add(new_disk("reserved", "two", sparse=False, backup=t.DiskBackup.NONE, read_only=False))
        service = self.disks.disk_service(added.id)
        self.reach(service, "ok")
        disk = service.get()
        self.assertEqual((disk.format, disk.sparse, str(disk.backup)), (COW, False, "none"))
        self.assertGreaterEqual(Path(self.site.cli("disk paths reserved")).stat().st_blocks * 512, 8 * MIB)
        self.assertEqual(by_name(domains, "two").committed - before.committed, 8 * MIB)
        self.assertEqual(self.connection.follow_link(disk.disk_profile).storage_domain.id, before.id)
        self.fails(409, "preallocated", service.sparsify)
        thin = self.disks.disk_service(self.disks.add(new_disk("zeroed", "two")).id)
        self.reach(thin, "ok")
        content = self.write("zeroed", "write -P 0 0 4M")
        thin.sparsify()
        self.reach(thin, "ok")
        self.assertLess(Path(self.site.cli("disk paths zeroed")).stat().st_blocks * 512, MIB)
        self.assertEqual(self.site.content("zeroed"), content)
        medium = self.disks.add(new_disk("setup.iso", "two", format=RAW, content_type=t.DiskContentType.ISO))
        files = domains.storage_domain_service(before.id).files_service().list()
        self.assertIn((medium.id, "setup.iso"), [(it.id, it.name) for it in files])
        self.assertNotIn("reserved", names(files))

    def test_the_comment_and_the_delete_protection_of_a_disk_are_those_of_the_cli(self):
        vm = self.blank("noted")
        disk = self.attach(vm, new_disk("ledger", "two", comment="first"))
        service = self.disks.disk_service(disk)
        self.reach(service, "ok")
        self.assertIn("first", self.site.cli("disk show ledger"))
        self.site.cli("disk set ledger --comment second --delete-protection true")
        self.assertEqual(service.get().comment, "second")
        self.assertFalse(service.update(t.Disk(comment="")).comment)
        self.fails(409, "disk set ledger --delete-protection false", service.remove)
        self.assertIn(disk, self.attachments(vm))
        self.site.cli("disk set ledger --delete-protection false")
        service.remove()

    def test_a_direct_lun_is_attached_deactivated_and_deleted(self):
        wwid, vm, other = "36001405d6c6cbba", self.blank("direct"), self.blank("second-writer")
        storage = t.HostStorage(type=t.StorageType.FCP, logical_units=[t.LogicalUnit(id=wwid, port=3260)])
        self.fails(400, "sgio", self.attach, vm, t.Disk(name="lun", lun_storage=storage, sgio=t.ScsiGenericIO.FILTERED))
        disk = self.attach(vm, t.Disk(name="my lun", lun_storage=storage, format=COW, sparse=True))
        found = [it for it in self.disks.list(search="disk_type=lun") if it.lun_storage.id == wwid]
        self.assertEqual([(it.id, it.name) for it in found], [(disk, "my lun")])
        self.fails(400, "is attached to VM direct", self.attach, other, t.Disk(id=disk))
        attachment = vm.disk_attachments_service().attachment_service(disk)
        for active in (False, True):
            attachment.update(t.DiskAttachment(active=active))
            self.assertEqual(self.attachments(vm)[disk][0], active)
            self.assertEqual("direct" in self.site.cli(f"lun show {wwid}"), active)
        attachment.remove()
        self.assertEqual(self.attachments(vm), {})
        self.attach(other, t.Disk(id=disk))
        self.disks.disk_service(disk).remove()
        self.assertEqual(self.attachments(other), {})
        self.assertNotIn(wwid, self.site.cli("lun list"))

    def test_a_direct_lun_with_unfiltered_sgio_passes_reservations(self):
        vm = self.blank("cluster-node")
        storage = t.HostStorage(type=t.StorageType.FCP, logical_units=[t.LogicalUnit(id="36001405d6c6cbbd")])
        lun = t.Disk(name="quorum", lun_storage=storage, sgio=t.ScsiGenericIO.UNFILTERED)
        disk = self.attach(vm, lun, interface=t.DiskInterface.VIRTIO_SCSI)
        self.assertEqual(str(self.disks.disk_service(disk).get().sgio), "unfiltered")
        attachment = vm.disk_attachments_service().attachment_service(disk)
        self.assertTrue(attachment.get().uses_scsi_reservation)
        self.fails(409, "sgio", self.disks.disk_service(disk).update, t.Disk(sgio=t.ScsiGenericIO.DISABLED))
        self.disks.disk_service(disk).update(t.Disk(sgio=t.ScsiGenericIO.UNFILTERED))
        for is_used in (False, True):
            attachment.update(t.DiskAttachment(uses_scsi_reservation=is_used))
            self.assertEqual('"passthrough"' in self.site.cli("-o json vm show cluster-node"), is_used)
        self.disks.disk_service(disk).remove()

    def test_a_direct_lun_keeps_its_connection_and_hides_its_password(self):
        unit = t.LogicalUnit(
            id="36001405d6c6cbbb", address="192.0.2.7", port=3260, target="iqn.a", username="lab", password="s3cret"
        )
        storage = t.HostStorage(type=t.StorageType.ISCSI, logical_units=[unit])
        disk = t.Disk(name="chap", shareable=True, lun_storage=storage)
        service = self.disks.disk_service(self.disks.add(disk).id)
        disk.description = "repeated, as by Ansible"
        shown = service.update(disk)
        self.assertEqual((str(shown.storage_type), shown.shareable), ("lun", True))
        self.assertEqual(shown.description, disk.description)
        [got] = shown.lun_storage.logical_units
        self.assertEqual((got.address, got.target, got.username, got.password), ("192.0.2.7", "iqn.a", "lab", None))
        events = self.site.cli(f"events --entity lun/{shown.id}")
        unit.password = "n3w-s3cret"
        service.update(t.Disk(lun_storage=storage))
        self.assertGreater(len(self.site.cli(f"events --entity lun/{shown.id}").splitlines()), len(events.splitlines()))
        unit.target = "iqn.b"
        self.fails(400, "quorate lun set", service.update, disk)
        service.remove()

    def test_a_direct_lun_without_a_registration_is_a_disk(self):
        vm = self.blank("unregistered")
        self.site.cli("vm set unregistered --disk id=data,path=lun:36001405d6c6cbbc")
        [disk] = self.attachments(vm)
        self.assertEqual(self.disks.disk_service(disk).get().lun_storage.id, "36001405d6c6cbbc")
        vm.disk_attachments_service().attachment_service(disk).remove()
        self.assertNotIn(disk, [it.id for it in self.disks.list()])

    def test_an_unused_portal_is_a_connection(self):
        connections = self.system.storage_connections_service()
        portal = t.StorageConnection(type=t.StorageType.ISCSI, address="10.0.0.77", target="iqn.2026-01.test:a")
        added = connections.add(portal)
        self.assertEqual((added.address, added.port, added.target), (portal.address, 3260, portal.target))
        self.fails(409, added.id, connections.add, portal)
        domain = by_name(self.system.storage_domains_service(), "one").id
        own = self.system.storage_domains_service().storage_domain_service(domain).storage_connections_service()
        self.fails(409, "its own iSCSI target", own.add, t.StorageConnection(id=added.id))
        self.fails(409, "uses the connection", connections.storage_connection_service(domain).remove)
        connections.storage_connection_service(added.id).remove()
        self.assertNotIn(added.id, [it.id for it in connections.list()])

    def test_backups_do_not_block_deactivation_or_deletion(self):
        vm = self.guest("checkpointed")
        (first,) = self.attachments(vm)
        second = self.attach(vm, new_disk("checkpointed-data"), interface=t.DiskInterface.IDE)
        backups = vm.backups_service()
        request = t.Backup(id=str(uuid.uuid4()), disks=[t.Disk(id=first), t.Disk(id=second)])
        # What a host leaves behind if it fails between the snapshot and the record of a backup.
        self.site.cli(f"snapshot create checkpointed ovirt-backup-{request.id}")
        self.assertEqual([str(it.phase) for it in backups.list()], ["failed"])
        self.assertEqual(backups.add(request).to_checkpoint_id, backups.add(request).to_checkpoint_id)
        self.fails(409, "finalize it first", self.disks.disk_service(second).remove)
        backups.backup_service(request.id).finalize()
        self.fails(409, "another backup", backups.add, request)

        before, devices = (self.attachments(vm), self.site.show("vm show checkpointed")["spec"]["disks"])
        self.assertEqual(before, {first: (True, True, "virtio"), second: (True, False, "ide")})
        for active in [False, True]:
            for disk in before:
                vm.disk_attachments_service().attachment_service(disk).update(t.DiskAttachment(active=active))
            self.assertEqual(self.attachments(vm), {disk: (active, *rest[1:]) for disk, rest in before.items()})
            self.transfer("download", disk=t.Disk(id=first), format=RAW)[0].finalize()
        self.assertEqual(self.site.show("vm show checkpointed")["spec"]["disks"], devices)

        self.disks.disk_service(second).remove()
        self.fails(404, second, self.disks.disk_service(second).get)
        later = backups.add(t.Backup(disks=[t.Disk(id=first)], from_checkpoint_id=backups.list()[0].to_checkpoint_id))
        self.assertEqual(str(backups.backup_service(later.id).disks_service().list()[0].backup_mode), "incremental")

    def test_a_snapshot_has_the_chosen_disks_as_they_were(self):
        vm = self.blank("partial")
        kept, other = (self.attach(vm, new_disk(f"partial-{name}")) for name in "ab")
        saved = self.write(kept, "write -P 1 1M 1M")
        snapshot, _ = self.snapshot(vm, disk_attachments=[t.DiskAttachment(disk=t.Disk(id=kept))])
        self.assertEqual(self.snapshot(vm, disk_attachments=[])[0].disks_service().list(), [])
        self.fails(400, "active disks", self.snapshot, vm, disk_attachments=[t.DiskAttachment(id=str(uuid.uuid4()))])
        self.disks.disk_service(kept).update(t.Disk(provisioned_size=16 * MIB))
        self.assertEqual([(it.id, it.provisioned_size) for it in snapshot.disks_service().list()], [(kept, 8 * MIB)])
        self.write(kept, "write -P 2 1M 1M")
        newer = self.write(other, "write -P 3 0 1M")
        snapshot.restore()
        self.assertTrue((self.site.content(kept), self.site.content(other)) == (saved, newer))

    def test_disk_snapshots_download_as_a_chain(self):
        vm = self.blank("layered")
        disk, contents = self.attach(vm, new_disk("layered-disk")), []
        for command in ["write -P 1 0 6M", "write -z 1M 1M", "write -P 3 7M 64k"]:
            if contents:
                self.snapshot(vm)
            contents.append(self.write(disk, command))
        service = self.disks.disk_service(disk).disk_snapshots_service()
        chain, backing = service.list(include_active=True), {}
        self.assertEqual([it.parent and it.parent.id for it in chain], [None, chain[0].id, chain[1].id])
        self.assertEqual([it.id for it in service.list()], [it.id for it in chain[:2]])
        domain = self.system.storage_domains_service().storage_domain_service(chain[0].storage_domain.id)
        self.assertEqual(domain.disk_snapshots_service().snapshot_service(chain[1].id).get().disk.id, disk)
        for layer, expected in zip(chain, contents, strict=True):
            transfer, url = self.transfer("download", snapshot=t.DiskSnapshot(id=layer.id), format=RAW, shallow=True)
            client.download(url, layer.id, "ca.pem", **backing)
            transfer.finalize()
            Path("expected").write_bytes(expected)
            sh(f"qemu-img compare -F raw {layer.id} expected")
            self.assertEqual(Path(layer.id).stat().st_size > MIB, not backing)
            backing = {"backing_file": layer.id, "backing_format": "qcow2"}
        self.fails(400, "must be `download`", self.transfer, "upload", snapshot=t.DiskSnapshot(id=chain[0].id))

    def test_qcow2_transfers_and_checksums(self):
        disk = t.Disk(id=self.disks.add(new_disk("container")).id)
        Path("source.raw").write_bytes(bytes(MIB) + random.Random(1).randbytes(2 * MIB) + bytes(5 * MIB))
        sh("qemu-img convert -O qcow2 source.raw source.qcow2")
        # Like Terraform and Ansible's `ovirt_snapshot`, these name no format.
        policy = t.ImageTransferTimeoutPolicy.CANCEL
        transfer, url = self.transfer("upload", disk=disk, inactivity_timeout=90, timeout_policy=policy)
        shown = transfer.get()
        self.assertEqual((shown.format, shown.inactivity_timeout, shown.timeout_policy), (COW, 90, policy))
        self.assertEqual(self.site.request("PUT", urlparse(url).path, Path("source.qcow2").read_bytes())[0], 200)
        transfer.finalize()
        self.assertTrue(self.site.content("container") == Path("source.raw").read_bytes())
        _, url = self.transfer("download", disk=disk)
        sh(f"curl -sSf --cacert ca.pem -o copy.qcow2 {url}; qemu-img compare -f qcow2 copy.qcow2 source.raw")
        path = urlparse(self.transfer("download", disk=disk, format=RAW)[1]).path
        for query, options in [
            ("", {}),
            (f"?algorithm=sha256&block_size={MIB}", {"algorithm": "sha256", "block_size": MIB}),
        ]:
            reported = json.loads(self.site.request("GET", f"{path}/checksum{query}")[1])
            self.assertEqual(reported, client.checksum("source.raw", **options))
        self.assertEqual(self.site.request("GET", f"{path}/checksum?algorithm=crc")[0], 400)

    def test_an_annotation_cannot_show_another_disk_in_an_attachment(self):
        vm = self.blank("forger")
        own, foreign = self.attach(vm, new_disk("forger-own")), self.disks.add(new_disk("forger-foreign")).id
        forged = {"values": {f"ovirt/snapshot_disk/{own}": f"{foreign}/{uuid.uuid4()}"}}
        self.assertEqual(self.site.request("PATCH", "/v1/vms/forger/annotations", forged)[0], 200)
        self.assertEqual([(it.id, it.disk.id) for it in vm.disk_attachments_service().list()], [(own, own)])

    @with_kvm
    def test_a_backup_vm_gets_the_disk_of_a_snapshot(self):
        vm, agent = self.guest("subject"), self.blank("agent")
        (disk,) = self.attachments(vm)
        vm.start()
        self.reach(vm, "up")
        snapshot, snapshot_id = self.snapshot(vm, persist_memorystate=False)
        saved, before = (self.site.content(f"{disk} --snapshot {snapshot_id}"), names(self.disks.list()))
        wanted = t.Disk(id=disk, snapshot=t.Snapshot(id=snapshot_id))
        attachment = agent.disk_attachments_service().attachment_service(self.attach(agent, wanted))
        self.assertEqual((attachment.get().disk.id, attachment.get().disk.snapshot.id), (disk, snapshot_id))
        (device,) = self.site.show("vm show agent")["spec"]["disks"]
        overlay = device["path"].removeprefix("disk:")
        self.assertEqual(device["serial"], disk)
        self.assertTrue(self.site.content(overlay) == saved)
        self.write(overlay, "write -P 9 0 1M")
        self.assertTrue(self.site.content(f"{disk} --snapshot {snapshot_id}") == saved)
        attachment.remove(detach_only=False)
        self.assertCountEqual(names(self.disks.list()), before)
        self.attach(agent, wanted, active=False)
        agent.remove(detach_only=True)
        self.assertCountEqual(names(self.disks.list()), before)
        snapshot.remove()

    def test_a_vm_returns_from_its_ovf(self):
        cpu = t.Cpu(topology=t.CpuTopology(sockets=2, cores=1, threads=2))
        vm = self.blank(
            "described", memory=96 * MIB, cpu=cpu, description='<a> & "b"', os=t.OperatingSystem(type="rhel_9x64")
        )
        profile = by_name(self.system.vnic_profiles_service(), "ovirtmgmt")
        vm.nics_service().add(t.Nic(name="Front_End", vnic_profile=t.VnicProfile(id=profile.id)))
        self.attach(vm, new_disk("described-a"))
        self.attach(vm, new_disk("described-b"), bootable=True, interface=t.DiskInterface.VIRTIO_SCSI)

        def facts():
            it, (nic,) = vm.get(), vm.nics_service().list()
            settings = (
                it.name,
                it.memory,
                it.cpu.topology.sockets,
                it.cpu.topology.threads,
                it.description,
                it.os.type,
            )
            return (settings, nic.name, nic.mac.address, nic.vnic_profile.id, self.attachments(vm))

        before, (_, snapshot) = facts(), self.snapshot(vm)
        self.assertIsNone(vm.get().initialization)
        vm.update(vm.get(all_content=True))
        vm.update(t.Vm(memory=128 * MIB))
        (saved,) = [it for it in vm.snapshots_service().list(all_content=True) if it.id == snapshot]
        for owner, memory in [(self.vms.list(search="name=described", all_content=True)[0], 128), (saved, 96)]:
            Path("vm.ovf").write_text(owner.initialization.configuration.data)
            spec = json.loads(self.site.cli("import vm.ovf --show -o json"))["spec"]
            self.assertEqual((spec["memory_mib"], spec["vcpus"], spec["nics"][0]["mac"]), (memory, 4, before[2]))
            self.assertCountEqual([it["serial"] for it in spec["disks"]], before[4])

        def restore(data=saved.initialization.configuration.data, **elements):
            configuration = t.Configuration(type=t.ConfigurationType.OVF, data=data)
            initialization = t.Initialization(configuration=configuration, regenerate_ids=bool(elements))
            return self.vms.add(t.Vm(cluster=t.Cluster(name="Default"), initialization=initialization, **elements))

        self.fails(409, "exists", restore)
        self.assertEqual(self.attachments(self.vms.vm_service(restore(name="described-copy").id)), {})
        vm.remove(detach_only=True)
        self.fails(400, "is invalid", restore, "<Envelope/>")
        self.fails(400, "elsewhere", restore, saved.initialization.configuration.data.replace("ovirtmgmt", "elsewhere"))
        restore()
        self.assertEqual(facts(), before)

    def test_a_template_is_made_from_an_ovf_and_its_disks(self):
        def add(**elements):
            initialization = t.Initialization(configuration=t.Configuration(type=t.ConfigurationType.OVA, data=data))
            return templates.add(t.Template(cluster=cluster, initialization=initialization, **elements))

        vm, templates = self.blank("appliance", memory=96 * MIB), self.system.templates_service()
        cluster, disk = t.Cluster(name="Default"), self.attach(vm, new_disk("appliance-root"))
        content = self.write(disk, "write -P 5 1M 64k")
        original = vm.get(all_content=True)
        data = original.initialization.configuration.data
        self.fails(409, "in use", add)
        vm.remove(detach_only=True)
        before = names(self.vms.list())
        self.fails(409, "exists", add, name="Blank")
        added = add()
        self.assertEqual((added.id, added.name, added.memory), (original.id, "appliance", 96 * MIB))
        self.assertCountEqual(names(self.vms.list()), before)
        self.assertNotIn(disk, [it.id for it in self.disks.list()])
        copy = self.vms.vm_service(self.vms.add(t.Vm(name="appliance-1", cluster=cluster, template=added)).id)
        self.reach(copy, "down")
        self.assertEqual([self.site.content(it) for it in self.attachments(copy)], [content])
        copy.remove()
        templates.template_service(added.id).remove()


class Domains(StorageCase):
    def add_domain(self, name, kind, **elements):
        Path(name).mkdir()
        storage = t.HostStorage(type=t.StorageType.POSIXFS, path=f"{self.site.dir}/{name}")
        domains, centers = (self.system.storage_domains_service(), self.system.data_centers_service())
        added = domains.add(t.StorageDomain(name=name, type=t.StorageDomainType(kind), storage=storage, **elements))
        service = domains.storage_domain_service(added.id)
        self.reach(service, "unattached")
        attached = centers.data_center_service(by_name(centers, "Default").id).storage_domains_service()
        attached.add(t.StorageDomain(id=added.id))
        self.reach(service, "active")
        self.assertEqual(str(service.get().type), kind)
        return service, attached.storage_domain_service(added.id)

    def test_a_new_data_domain_is_attached_where_the_request_says(self):
        domain, attached = self.add_domain("fresh", "data", host=t.Host(name="n1"))
        attached.remove()
        domain.remove()
        site, center = self.site, self.site.json("POST", "datacenters", {"name": "annex"})["id"]
        Path("annexed").mkdir()
        storage = {"type": "posixfs", "path": f"{site.dir}/annexed"}
        body = {"name": "annexed", "storage": storage, "data_center": {"id": center}}
        added = site.json("POST", "storagedomains", body)
        self.assertIn("annexed", next(it for it in site.show("data-center list") if it["name"] == "annex")["storage"])
        site.json("DELETE", f"storagedomains/{added['id']}?destroy=true")
        site.json("DELETE", f"datacenters/{center}")

    def test_the_luns_of_a_new_domain_can_be_in_a_volume_group(self):
        unit = {"id": "36001405e396b3d9c9a54284a51685f9a", "address": "10.0.0.254", "target": "iqn.2026-01.test:a"}
        storage = {"type": "iscsi", "override_luns": True, "volume_group": {"logical_units": {"logical_unit": [unit]}}}
        # The site has no target, so the request gets as far as the login.
        _, text, _ = self.site.request("POST", f"{API}/storagedomains", {"name": "grouped", "storage": storage})
        self.assertIn(f"cannot log in to iSCSI target {unit['target']} at 10.0.0.254:3260", text)

    def test_an_iso_domain(self):
        domain, attached = self.add_domain("media", "iso")
        attached.deactivate()
        attached.remove()
        self.reach(domain, "unattached")
        domain.remove(host="n1")

    def test_exports_return_with_equal_bytes(self):
        (domain, attached), target = (self.add_domain("shelf", "export"), t.StorageDomain(name="shelf"))
        self.assertFalse(self.site.show("backup repository list")[0]["site_backup"])
        self.fails(400, "choose a data domain", self.disks.add, new_disk("misplaced", "shelf"))
        vm, templates = self.blank("exported"), self.system.templates_service()
        disk = self.attach(vm, new_disk("exported-disk"))
        vm.export(storage_domain=target)
        content = self.write(disk, "write -P 5 1M 2M")
        self.fails(409, "exclusive", vm.export, storage_domain=target)
        vm.export(storage_domain=target, exclusive=True)
        self.assertEqual(len(self.site.show("backup list")), 1)
        template = templates.template_service(templates.add(t.Template(name="shelved", vm=t.Vm(name="exported"))).id)
        self.reach(template, "ok")
        template.export(storage_domain=target)
        one = self.system.storage_domains_service().storage_domain_service(
            self.disks.disk_service(disk).get().storage_domains[0].id
        )
        self.assertIn("exported", names(one.vms_service().list()))
        self.assertIn("shelved", names(one.templates_service().list()))
        self.assertEqual(one.vms_service().list(unregistered=True), [])

        (listed,) = domain.vms_service().list()
        export = domain.vms_service().vm_service(listed.id)
        place = {"cluster": t.Cluster(name="Default"), "storage_domain": t.StorageDomain(name="two")}
        self.fails(409, "still exists", export.import_, vm=t.Vm(name="twin"), **place)
        viewer, path = self.site.cli("token create --purpose viewer"), f"{API}/storagedomains/{domain.get().id}/vms"
        for method, target_path, body in [
            ("POST", f"{API}/vms/{listed.id}/export", {"storage_domain": {"name": "shelf"}, "exclusive": True}),
            ("POST", f"{path}/{listed.id}/import", {"clone": True, "vm": {"name": "twin"}}),
            ("DELETE", f"{path}/{listed.id}", None),
        ]:
            self.assertEqual(self.site.request(method, target_path, body, viewer)[0], 403)
        export.import_(clone=True, vm=t.Vm(name="twin"), **place)
        vm.remove()
        template.remove()
        export.import_(**place)
        (shelved,) = domain.templates_service().list()
        domain.templates_service().template_service(shelved.id).import_(**place)
        template = templates.template_service(by_name(templates, "shelved").id)
        self.reach(template, "ok")
        for owner in [template, *(self.vms.vm_service(by_name(self.vms, it).id) for it in ["twin", "exported"])]:
            (attachment,) = owner.disk_attachments_service().list()
            self.reach(self.disks.disk_service(attachment.id), "ok")
            _, url = self.transfer("download", disk=t.Disk(id=attachment.id), format=RAW)
            client.download(url, "imported", "ca.pem", fmt="raw")
            self.assertTrue(Path("imported").read_bytes() == content)

        export.remove()
        self.assertEqual(domain.vms_service().list(), [])
        attached.deactivate()
        self.fails(409, "activate it first", template.export, storage_domain=target)
        attached.remove()
        self.fails(409, "recovery key", domain.remove, host="n1")
        domain.remove(host="n1", destroy=True)
        self.assertEqual(self.site.show("backup repository list"), [])
