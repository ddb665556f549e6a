"""The Python SDK. Results are compared with what `quorate` shows."""

from concurrent.futures import ThreadPoolExecutor

from harness import API, MIB, Case, by_name, names, new_disk, until, with_kvm
from ovirtsdk4 import types as t


class Reading(Case):
    def test_lists_searches_links_and_events(self):
        site, last = self.site, self.system.events_service().list(max=1)[0]
        for name in ["s-b", "renamed", "s-a", "s-c"]:
            self.blank(name)
        self.fails(409, "another case", self.blank, "S-a")
        self.assertEqual(site.request("PATCH", "/v1/vms/renamed", {"name": "S-a"})[0], 200)
        site.cli("vm set s-c --description '<status>up</status> & \uffff'")
        site.cli("vm set s-b --tag Prod")
        site.kill_leader()
        for search, expected in [
            ("name=s-a", ["s-a", "S-a"]),
            ('name="S-a"', ["S-a", "s-a"]),
            ("name=s-* and tag=prod and status=Down and datacenter=Default and Clusters.name=Default", ["s-b"]),
            ("name = s-b OR name=s-c sortby name desc", ["s-c", "s-b"]),
            ("name=s-* and name!=s-a and memory>=1024", ["s-b", "s-c"]),
            ('name = "s-b" AND (status = up OR status = down)', ["s-b"]),
            ("name=s-* and status=up", []),
        ]:
            self.assertEqual(names(self.vms.list(search=search)), expected, search)
        self.assertEqual(names(self.vms.list(search="name=S-*", case_sensitive=True)), ["S-a"])
        self.assertEqual(names(self.vms.list(search="name=s-* sortby name page 2", max=3)), ["s-c"])
        self.fails(400, "unknown field `nmae`", self.vms.list, search="nmae=s-a")
        self.assertEqual(self.vms.list(search="name=s-c")[0].description, "<status>up</status> & \ufffd")

        (vm,) = self.vms.list(search="name=s-b", follow="tags,cluster.data_center,host,reported_devices")
        self.assertEqual((names(vm.tags), vm.cluster.data_center.name, vm.description), (["prod"], "Default", ""))
        self.assertEqual(vm.id, site.show("vm show s-b")["id"])
        self.fails(400, "cannot follow `disk`", self.vms.list, follow="disk")
        self.fails(404, "does not exist", self.vms.vm_service("s-b").get)
        self.assertEqual(self.system.get().summary.vms.total, len(site.show("vm list")))
        events = self.system.events_service().list(from_=int(last.id), search="type=34")
        self.assertEqual([event.vm.name for event in events], ["s-c", "s-a", "S-a", "s-b"])
        self.assertEqual(self.connection.follow_link(events[0].user).user_name, "admin@internal-authz")

    @with_kvm
    def test_life_cycle_of_a_vm_and_a_host(self):
        site, vm, hosts = self.site, self.guest("life"), self.system.hosts_service()
        vm.start(vm=t.Vm(placement_policy=t.VmPlacementPolicy(hosts=[t.Host(name="n3")])))
        self.reach(vm, "up")
        site.kill_leader()
        self.assertEqual(self.connection.follow_link(vm.get().host).name, "n3")
        site.heal()
        site.cli("vm pause life")
        self.reach(vm, "paused")
        vm.start()
        self.reach(vm, "up")
        vm.migrate(host=by_name(hosts, "n1"))
        until("it has migrated", lambda: self.vms.list(search="name=life and host=n1 and status=up"))
        host = hosts.host_service(by_name(hosts, "n1").id)
        host.deactivate()
        self.reach(host, "maintenance")
        self.assertNotEqual(site.show("vm show life")["host_name"], "n1")
        host.activate()
        self.reach(vm, "up")
        self.assertEqual(by_name(vm.statistics_service(), "memory.installed").values[0].datum, 64 * MIB)
        until("the host has samples", lambda: "cpu.current.user" in names(host.statistics_service().list()))
        until("the migration has ended", lambda: not site.show("vm show life").get("migration"))
        vm.suspend()
        self.reach(vm, "suspended")
        vm.start()
        self.reach(vm, "up")
        self.fails(409, "life", vm.remove)
        vm.stop()
        self.reach(vm, "down")
        codes = {event.code for event in self.system.events_service().list(search="vm.name=life")}
        self.assertLessEqual({34, 153, 32, 62, 63, 501, 503, 33, 61}, codes)


class Changing(Case):
    def spec(self, name):
        return self.site.show(f"vm show {name}")["spec"]

    def attach(self, vm, disk, **elements):
        attachments = vm.disk_attachments_service()
        attachment = t.DiskAttachment(disk=disk, interface=t.DiskInterface.VIRTIO_SCSI, **elements)
        return attachments.attachment_service(attachments.add(attachment).id)

    def test_a_vm_with_devices(self):
        boot = t.Boot(devices=[t.BootDevice.NETWORK, t.BootDevice.HD])
        vm = self.blank(
            "made",
            memory=256 * MIB,
            cpu=t.Cpu(topology=t.CpuTopology(sockets=2, cores=3)),
            os=t.OperatingSystem(type="windows_2019x64", boot=boot),
            bios=t.Bios(type=t.BiosType.Q35_OVMF),
            stateless=False,
        )
        data, root = self.attach(vm, new_disk("made disk")), self.attach(vm, new_disk("made disk"), bootable=True)
        self.site.kill_leader()
        profile, nics = by_name(self.system.vnic_profiles_service(), "ovirtmgmt"), vm.nics_service()
        nic = nics.nic_service(nics.add(t.Nic(name="NIC_1", vnic_profile=profile, mac=t.Mac("56:6f:00:00:00:01"))).id)
        self.site.heal()
        spec = self.spec("made")
        first, second = spec["disks"]
        self.assertEqual([spec[it] for it in ["vcpus", "memory_mib", "os", "machine"]], [6, 256, "windows", "q-uefi-3"])
        self.assertEqual(spec["boot_order"], ["nic-1", second["id"], first["id"]])
        self.assertEqual((second["serial"], second["bus"]), (root.get().id, "scsi"))
        self.assertEqual(names(self.disks.list(search="vm_names=made and Storage.name=one")), ["made disk"] * 2)

        edited = vm.get()
        edited.memory, edited.comment = 128 * MIB, "two\nlines"
        self.assertEqual(vm.update(edited).comment, "two\nlines")
        # The object that was sent back has the maximum of the old size.
        self.assertEqual(self.spec("made"), spec | {"memory_mib": 128, "max_memory_mib": 256})
        nic.deactivate()
        self.assertEqual(
            (nic.get().plugged, nic.get().linked, self.spec("made")["nics"][0]["link_down"]), (False, True, True)
        )
        nic.activate()
        self.assertEqual(self.spec("made")["nics"], spec["nics"])
        self.assertFalse(data.update(t.DiskAttachment(active=False)).active)
        self.assertEqual(self.spec("made")["disks"], [second])
        data.update(t.DiskAttachment(active=True, disk=t.Disk(provisioned_size=12 * MIB)))
        self.assertEqual(self.site.show(f"disk show {data.get().id}")["bytes"], 12 * MIB)

        address = t.Ip(address="10.0.0.77", netmask="255.255.255.0", gateway="10.0.0.254")
        static = t.NicConfiguration(name="eth0", on_boot=True, boot_protocol=t.BootProtocol.STATIC, ip=address)
        vm.update(
            t.Vm(
                initialization=t.Initialization(
                    timezone="Asia/Seoul", custom_script="a: b\n", nic_configurations=[static]
                )
            )
        )
        settings = self.spec("made")["first_boot"]
        self.assertEqual(
            settings["interfaces"], [{"nic": "nic-1", "addresses": ["10.0.0.77/24"], "gateway": "10.0.0.254"}]
        )
        self.assertEqual(settings["user_data"], '#cloud-config\ntimezone: "Asia/Seoul"\na: b\n')

        kept = data.get().id
        data.remove()
        vm.remove()
        self.assertEqual([disk["id"] for disk in self.site.show("disk list") if "made" in disk["name"]], [kept])

    def test_requests_as_terraform_sends_them(self):
        site, address = self.site, t.Ip(address="10.0.0.78", netmask="24")
        vm = self.blank(
            "planned", initialization=t.Initialization(nic_configurations=[t.NicConfiguration(name="eth0", ip=address)])
        )
        owner, path = {"id": vm.get().id}, f"vms/{vm.get().id}"
        disks = [self.disks.add(new_disk("planned", provisioned_size=10_000_000)) for _ in range(3)]
        self.assertEqual(disks[0].provisioned_size, 10_000_000)
        bodies = [{"disk": {"href": disk.href}, "vm": owner, "active": disk is not disks[0]} for disk in disks]
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda body: site.json("POST", f"{path}/diskattachments", body), bodies))
        self.assertEqual((len(self.spec("planned")["disks"]), len(self.disks.list(search="vm_names=planned"))), (2, 3))
        vm.nics_service().add(t.Nic(name="nic1", vnic_profile=t.VnicProfile(name="ovirtmgmt")))
        edited = vm.get()
        edited.initialization.host_name = "other"
        vm.update(edited)
        self.assertEqual(self.spec("planned")["first_boot"]["interfaces"][0]["addresses"], ["10.0.0.78/24"])

        snapshot = vm.snapshots_service().snapshot_service(vm.snapshots_service().add(t.Snapshot(description="a")).id)
        _, fault, _ = site.request(
            "POST", f"{snapshot.get().href}/restore", {"disks": {"disk": {"href": disks[1].href}}}
        )
        self.assertIn("`disks/disk/id`", fault)
        groups = f"clusters/{edited.cluster.id}/affinitygroups"
        group = site.json(
            "POST",
            groups,
            {"name": "loose", "positive": False, "hosts_rule": {"enforcing": True}, "vms": {"vm": [owner]}},
        )
        self.assertEqual((group["hosts_rule"]["enabled"], group["vms"]["vm"][0]["id"]), ("false", owner["id"]))
        uploads = [site.json("POST", "imagetransfers", {"disk": {"id": disk.id}, "format": "raw"}) for disk in disks]
        self.fails(409, "being uploaded", vm.start)
        for upload in reversed(uploads):
            until(
                "it is ready",
                lambda it=upload: site.json("GET", f"imagetransfers/{it['id']}")["phase"] == "transferring",
            )
            site.json("POST", f"imagetransfers/{upload['id']}/finalize")

    def test_a_rejected_request_changes_nothing(self):
        vm = self.blank("strict")
        before = self.site.show("vm list"), self.site.show("disk list")
        self.fails(400, "`start_paused`", self.blank, "other", start_paused=True)
        self.fails(400, "TPM", self.blank, "other", tpm_enabled=True, delete_protected=True)
        self.fails(400, "`stateless`", vm.update, t.Vm(memory=64 * MIB, stateless=True))
        self.fails(400, "description", vm.update, t.Vm(memory=64 * MIB, description="x" * 2000))
        self.fails(400, "`pause`", vm.start, pause=True)
        self.fails(400, "`uses_scsi_reservation`", self.attach, vm, new_disk("none"), uses_scsi_reservation=True)
        self.fails(400, "`disk/sgio`", self.attach, vm, new_disk("none", sgio=t.ScsiGenericIO.UNFILTERED))
        self.fails(501, "vms/*/logon", vm.logon)
        self.assertEqual((self.site.show("vm list"), self.site.show("disk list")), before)

    def test_snapshots_templates_clones_and_tags(self):
        site, vm, templates = self.site, self.guest("gold"), self.system.templates_service()
        snapshots, original = vm.snapshots_service(), site.content("gold-root")
        snapshot = snapshots.add(t.Snapshot(description="before the change"))
        vm.update(t.Vm(memory=96 * MIB, os=t.OperatingSystem(type="rhel_9x64")))
        vm.preview_snapshot(snapshot=snapshot)
        service = snapshots.snapshot_service(snapshot.id)
        self.assertEqual((str(service.get().snapshot_status), vm.get().memory), ("in_preview", 64 * MIB))
        vm.undo_snapshot()
        self.assertEqual((str(service.get().snapshot_status), vm.get().memory), ("ok", 96 * MIB))

        template = templates.add(t.Template(name="golden", vm=t.Vm(name="gold")))
        self.reach(templates.template_service(template.id), "ok")
        self.fails(409, "exists", templates.add, t.Template(name="golden", vm=vm.get()))
        cluster = t.Cluster(name="Default")
        self.vms.add(t.Vm(name="thin", cluster=cluster, template=t.Template(name="golden")))
        self.vms.add(t.Vm(name="older", cluster=cluster, snapshots=[t.Snapshot(id=snapshot.id)]))
        until("the clones are ready", lambda: not self.vms.list(search="status=image_locked"))
        vm.clone(vm=t.Vm(name="cloned"))
        for name, mib in [("thin", 96), ("older", 64), ("cloned", 96)]:
            (clone,) = until(f"{name} is ready", lambda name=name: self.vms.list(search=f"name={name} and status=down"))
            self.assertEqual((clone.memory, clone.os.type), (mib * MIB, "rhel_9x64"))
            self.vms.vm_service(clone.id).remove(detach_only=True)
            self.assertTrue(site.content(f"{name}-root") == original, name)
        service.remove()
        self.assertEqual([it.description for it in snapshots.list()], ["Active VM"])

        tags = self.system.tags_service()
        tag = tags.add(t.Tag(name="Golden_Images", description="sealed"))
        vm.tags_service().add(t.Tag(name="Golden_Images"))
        self.assertEqual(site.show("vm show gold")["metadata"]["tags"], ["golden_images"])
        self.assertEqual([(it.id, it.name) for it in vm.tags_service().list()], [(tag.id, "Golden_Images")])
        tags.tag_service(tag.id).remove()
        self.assertEqual(vm.tags_service().list(), [])


class Administering(Case):
    def test_data_centers_clusters_networks_and_quotas(self):
        site, centers, clusters = self.site, self.system.data_centers_service(), self.system.clusters_service()
        center = centers.data_center_service(
            centers.add(t.DataCenter(name="east", local=False, description="rack 4")).id
        )
        site.kill_leader()
        policy = t.MemoryPolicy(over_commit=t.MemoryOverCommit(percent=150))
        cluster = clusters.add(t.Cluster(name="blue", data_center=t.DataCenter(name="east"), memory_policy=policy))
        shown = next(it for it in site.show("cluster list") if it["name"] == "blue")
        self.assertEqual(shown["scheduling"]["memory_overcommit_percent"], 150)
        self.assertEqual([it.description for it in centers.list(search="Clusters.name=blue")], ["rack 4"])

        quota = center.quotas_service().quota_service(by_name(center.quotas_service(), "blue").id)
        quota.quota_cluster_limits_service().add(t.QuotaClusterLimit(cluster=cluster, memory_limit=0.5, vcpu_limit=-1))
        self.assertEqual(quota.quota_storage_limits_service().add(t.QuotaStorageLimit(limit=3)).limit, 3)
        self.fails(409, "512 MiB", self.vms.add, t.Vm(name="over-quota", cluster=cluster))
        site.heal()

        networks, profiles = self.system.networks_service(), self.system.vnic_profiles_service()
        network = networks.add(t.Network(name="VLAN_20", data_center=center.get(), vlan=t.Vlan(id=20)))
        profiles.add(t.VnicProfile(name="No_Filter", network=network, network_filter=t.NetworkFilter()))
        retagged = t.Network(data_center=t.DataCenter(name="Default"), vlan=t.Vlan(id=21))
        self.fails(409, "share this network", networks.network_service(network.id).update, retagged)
        shown = site.show("network show vlan-20")
        self.assertEqual((shown["vlan"], shown["profiles"]["no-filter"]["filter"]), (20, "vlan"))
        self.assertEqual(names(self.connection.follow_link(network.vnic_profiles)), ["VLAN_20", "No_Filter"])
        networks.network_service(network.id).remove()
        clusters.cluster_service(cluster.id).remove()
        center.remove()
        self.assertNotIn("rack 4", site.request("GET", "/v1/annotations")[1])

    def test_storage_domains(self):
        domains, centers = self.system.storage_domains_service(), self.system.data_centers_service()
        storage = t.HostStorage(type=t.StorageType.POSIXFS, path=f"{self.site.dir}/three")
        domain = domains.add(
            t.StorageDomain(name="three", type=t.StorageDomainType.DATA, host=t.Host(name="n1"), storage=storage)
        )
        attached = centers.data_center_service(by_name(centers, "Default").id).storage_domains_service()
        service = attached.storage_domain_service(attached.add(t.StorageDomain(id=domain.id)).id)
        self.reach(service, "active")
        disk = self.disks.disk_service(self.disks.add(new_disk("moved")).id)
        self.reach(disk, "ok")
        disk.move(storage_domain=domain, query={"correlation_id": "move-1"})
        (job,) = until(
            "it is moved", lambda: self.system.jobs_service().list(search="correlation_id=move-1 and status=finished")
        )
        self.assertIn("move moved", job.description)
        self.assertEqual(self.site.show("disk show moved")["storage"], "three")
        service.deactivate()
        self.assertEqual(self.site.show("storage show three")["status"], "Maintenance")
        service.remove()
        service = domains.storage_domain_service(domain.id)
        self.reach(service, "unattached")
        self.fails(400, "`format`", service.remove, host="n1", format=True)
        service.remove(host="n1", format=False)
        self.assertNotIn("three", names(domains.list()))

    def test_users_permissions_and_affinity(self):
        site, vm, hosts = self.site, self.blank("owned"), self.system.hosts_service()
        user = self.system.users_service().add(
            t.User(user_name="Ann@internal-authz", domain=t.Domain(name="internal-authz"))
        )
        token, permissions = site.cli("user token ann"), vm.permissions_service()
        manager = t.Permission(user=user, role=t.Role(name="UserVmManager"))
        storage_admin = t.Permission(user=user, role=t.Role(name="StorageAdmin"))
        self.fails(400, "SuperUser", self.system.permissions_service().add, storage_admin)
        granted = permissions.add(manager)
        self.fails(409, "is admin", permissions.add, t.Permission(user=user, role=t.Role(name="UserRole")))
        self.assertEqual(site.request("PATCH", "/v1/vms/owned/metadata", {"comment": "mine"}, token)[0], 200)
        permissions.permission_service(granted.id).remove()
        self.assertEqual(site.request("GET", "/v1/vms/owned", token=token)[0], 404)
        site.cli("role grant operator --user ann --storage one")
        disk = {"name": "anns", "provisioned_size": MIB, "storage_domains": {"storage_domain": {"name": "one"}}}
        statuses = [site.request("POST", f"{API}/disks", disk | more, token)[0] for more in [{"description": "x"}, {}]]
        self.assertEqual((statuses, names(self.disks.list(search="name=anns"))), ([403, 201], ["anns"]))

        groups = self.system.clusters_service().cluster_service(vm.get().cluster.id).affinity_groups_service()
        rule = t.AffinityRule(enabled=True, positive=True, enforcing=False)
        group = groups.add(
            t.AffinityGroup(
                name="Keep_Apart", positive=False, enforcing=True, hosts_rule=rule, hosts=[by_name(hosts, "n1")]
            )
        )
        groups.group_service(group.id).vms_service().add(vm.get())
        shown = next(it for it in site.show("affinity list") if it["name"] == "keep-apart")
        self.assertEqual(
            [shown[it] for it in ["among_vms", "with_hosts", "vms", "hosts"]],
            ["apart", "prefer-together", ["owned"], ["n1"]],
        )
        labels = self.system.affinity_labels_service()
        label = labels.add(t.AffinityLabel(name="gpu", has_implicit_affinity_group=True))
        vm.affinity_labels_service().add(label)
        labels.label_service(label.id).hosts_service().add(t.Host(name="n3"))
        self.assertEqual(
            [site.show("vm show owned")["scheduling"]["labels"], site.show("host show n3")["labels"]], [["gpu"]] * 2
        )
        labels.label_service(label.id).remove()
        self.assertEqual(site.show("host show n3").get("labels", []), [])
