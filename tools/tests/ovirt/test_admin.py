"""Events, jobs, quotas, pools, roles, users, tags, labels and searches. `/v1` and the CLI are the oracle."""

import json
import os
from pathlib import Path

from harness import (
    API,
    ENGINE,
    MIB,
    PASSWORD,
    USER,
    Case,
    by_name,
    names,
    new_disk,
    sh,
    until,
)
from ovirtsdk4 import types as t

DEFAULT = t.Cluster(name="Default")


class Admin(Case):
    def groups(self):
        clusters = self.system.clusters_service()
        return clusters.cluster_service(by_name(clusters, "Default").id).affinity_groups_service()

    def native_group(self, name):
        group = next(it for it in self.site.show("affinity list") if it["name"] == name)
        return sorted(group["vms"]), group["hosts"]

    def user(self, name):
        user = self.system.users_service().add(t.User(user_name=f"{name}@internal-authz"))
        return user, self.system.users_service().user_service(user.id), self.site.cli(f"user token {name}")

    def template(self, name):
        source = self.blank(f"{name}-source", memory=64 * MIB)
        source.disk_attachments_service().add(t.DiskAttachment(disk=new_disk(f"{name}-disk")))
        template = self.system.templates_service().add(t.Template(name=name, vm=source.get()))
        self.reach(self.system.templates_service().template_service(template.id), "ok")
        return template

    def test_a_label_restricts_only_with_an_implicit_group(self):
        labels, vm = self.system.affinity_labels_service(), self.blank("labeled")
        label = labels.add(t.AffinityLabel(name="Rack_1"))
        service = labels.label_service(label.id)
        self.addCleanup(service.remove)
        service.vms_service().add(vm.get())

        def start():
            return self.site.request("POST", "/v1/vms/labeled/start", {"dry_run": True})[0]

        self.assertEqual((label.has_implicit_affinity_group, start()), (False, 200))
        for is_implicit, status in [(True, 409), (False, 200)]:
            read = service.get()
            read.has_implicit_affinity_group = is_implicit
            service.update(read)
            self.assertEqual((start(), names(vm.affinity_labels_service().list())), (status, ["Rack_1"]))
        self.site.cli("host set n2 --label native")
        self.assertTrue(by_name(labels, "native").has_implicit_affinity_group)
        labels.label_service(by_name(labels, "native").id).remove()
        service.update(t.AffinityLabel(vms=[]))
        self.assertEqual(service.vms_service().list(), [])

    def test_a_group_follows_its_labels_and_takes_an_empty_list(self):
        labels, groups, host = self.system.affinity_labels_service(), self.groups(), t.Host(name="n1")
        one, two = (self.blank(name).get() for name in ["member1", "member2"])
        label = labels.add(t.AffinityLabel(name="db", hosts=[host], vms=[two]))
        labeled = labels.label_service(label.id)
        rule = t.AffinityRule(enabled=True, positive=True, enforcing=True)
        wanted = t.AffinityGroup(
            name="DB", priority=0.5, hosts_rule=rule, vms=[one], vm_labels=[label], host_labels=[label]
        )
        group = groups.group_service(groups.add(wanted).id)
        self.addCleanup(group.remove)
        group.update(group.get())
        self.assertEqual(self.native_group("db"), (["member1", "member2"], ["n1"]))
        shown = group.get()
        self.assertEqual((names(shown.vms), shown.priority, shown.vms_rule.enabled), (["member1"], 0.5, False))
        (last,) = labeled.hosts_service().list()
        self.fails(400, "affinity", labeled.hosts_service().host_service(last.id).remove)
        self.assertEqual(names(labeled.hosts_service().list()), ["n1"])
        group.update(t.AffinityGroup(vms=[]))
        self.assertEqual(self.native_group("db"), (["member2"], ["n1"]))
        labeled.remove()
        self.assertEqual((self.native_group("db"), group.vm_labels_service().list()), (([], []), []))

    def test_external_events_and_jobs(self):
        events, vm = self.system.events_service(), self.blank("watched").get()
        host = by_name(self.system.hosts_service(), "n3")
        text = "<b>{host}</b> is & full"
        wanted = t.Event(origin="monitor", custom_id=7, severity=t.LogSeverity.ALERT, description=text, vm=vm)
        wanted.host = t.Host(id=host.id, external_status=t.ExternalStatus.WARNING)
        added = events.add(wanted)
        self.assertEqual((added.code, added.description, added.vm.id, added.custom_id), (9804, text, vm.id, 7))
        self.fails(400, "same origin", events.add, wanted)
        found = events.list(search="Events: severity>error and time>yesterday and origin=monitor and vm.name=watched")
        self.assertEqual([it.id for it in found], [added.id])
        self.assertIn(f"from monitor: {text}", self.site.cli("events --kind ExternalEventRecorded"))
        self.assertEqual(names(self.system.hosts_service().list(search="external_status=warning")), ["n3"])

        jobs = self.system.jobs_service()
        job = jobs.job_service(jobs.add(t.Job(description="upgrade")).id)
        steps = job.steps_service()
        first, _ = (steps.add(t.Step(description=name, type=t.StepEnum.EXECUTING)) for name in "ab")
        steps.step_service(first.id).end(succeeded=True)
        self.fails(409, "end it first", job.clear)
        job.end(succeeded=False)
        self.assertEqual([str(it.status) for it in [job.get(), *steps.list()]], ["failed", "finished", "failed"])
        job.clear()
        self.fails(404, "does not exist", job.get)

    def test_only_ended_jobs_make_room(self):
        body = {"description": "x" * 1000}
        statuses = [self.site.request("POST", f"{API}/jobs", body)[0] for _ in range(65)]
        self.assertEqual((statuses[0], statuses[-1]), (201, 409))
        jobs = self.system.jobs_service()
        running = jobs.list(search="description=xxx*")
        for job in running:
            jobs.job_service(job.id).end(succeeded=True)
        jobs.job_service(jobs.add(t.Job(**body)).id).end()
        kept = [it.id for it in jobs.list(search="description=xxx*")]
        self.assertEqual((running[0].id in kept, running[5].id in kept), (False, True))

    def test_a_quota_is_enforced(self):
        centers = self.system.data_centers_service()
        quotas = centers.data_center_service(by_name(centers, "Default").id).quotas_service()
        quota = quotas.add(t.Quota(name="Team_A", cluster_hard_limit_pct=20))
        service = quotas.quota_service(quota.id)
        compute, storage = service.quota_cluster_limits_service(), service.quota_storage_limits_service()
        limit = compute.add(t.QuotaClusterLimit(cluster=DEFAULT, memory_limit=0.125, vcpu_limit=-1))
        storage.add(t.QuotaStorageLimit(storage_domain=t.StorageDomain(name="one"), limit=1))
        other = t.QuotaStorageLimit(storage_domain=t.StorageDomain(name="two"), limit=1)
        self.fails(409, "only one", storage.add, other)

        inside, outside = self.blank("inside", memory=96 * MIB, quota=quota), self.blank("outside", memory=64 * MIB)
        inside.nics_service().add(t.Nic(name="nic1", vnic_profile=t.VnicProfile(name="ovirtmgmt")))
        self.fails(409, "quota", self.blank, "too-much", memory=64 * MIB, quota=quota)
        self.fails(409, "quota", outside.update, t.Vm(quota=quota))
        self.fails(409, "quota", self.disks.add, new_disk("large", provisioned_size=2048 * MIB, quota=quota))
        self.assertEqual((inside.get().quota.id, names(self.vms.list(search="quota=Team_A"))), (quota.id, ["inside"]))
        compute.limit_service(limit.id).remove()
        self.assertEqual((compute.list(), outside.update(t.Vm(quota=quota)).quota.id), ([], quota.id))
        self.fails(409, "Team_A", service.remove)
        for vm in [inside, outside]:
            vm.update(t.Vm(quota=by_name(quotas, "Default")))
        service.remove()

    def test_a_pool_in_another_cluster_adopts_allocates_and_removes_vms(self):
        site, pools, template = self.site, self.system.vm_pools_service(), self.template("desk")
        site.cli("cluster create desks")
        cluster = t.Cluster(name="desks")
        pool = pools.add(t.VmPool(name="Desks", cluster=cluster, template=template, size=0))
        service = pools.pool_service(pool.id)
        self.assertEqual((self.connection.follow_link(pool.cluster).name, pool.stateful), ("desks", False))
        self.vms.add(t.Vm(name="moved", cluster=cluster, template=template))
        body = {"vm": "moved", "taken": True, "allow_reset": True}
        self.assertEqual(site.request("POST", "/v1/pools/Desks/vms", body)[0], 200)
        service.update(t.VmPool(size=2))
        members = until("the pool is full", lambda: (it := self.vms.list(search="pool=Desks"))[1:] and it)
        self.assertEqual(
            [(it.name, it.vm_pool.id, it.template.id, it.cluster.id) for it in members],
            [(name, pool.id, template.id, pool.cluster.id) for name in ["Desks-1", "moved"]],
        )
        service.allocate_vm()
        self.assertEqual(site.show("pool show Desks")["vms"], {"Desks-1": True, "moved": True})
        service.remove()
        self.assertEqual(self.vms.list(search="cluster=desks"), [])
        site.cli("cluster delete desks")

    def test_an_instance_type_sizes_a_vm(self):
        cpu = t.Cpu(topology=t.CpuTopology(sockets=2, cores=2))
        added = self.system.instance_types_service().add(t.InstanceType(name="Quad", memory=128 * MIB, cpu=cpu))
        vm = self.blank("typed", instance_type=t.InstanceType(name="Quad")).get()
        self.assertEqual((added.name, vm.memory, vm.cpu.topology.cores), ("Quad", 128 * MIB, 2))
        self.assertEqual(self.site.show("vm show typed")["spec"]["vcpus"], 4)

    def test_a_role_grants_no_more_than_its_permits_and_never_less_silently(self):
        roles, vm = self.system.roles_service(), self.blank("guarded")
        user, own, token = self.user("carl")
        wanted = ["login", "delete_vm", "run_vm"]
        role = roles.add(t.Role(name="Janitor", permits=[t.Permit(name=name) for name in wanted]))
        permits, grant = roles.role_service(role.id).permits_service(), t.Permission(role=role, user=user)
        self.fails(400, "run_vm (needs", vm.permissions_service().add, grant)
        vm.permissions_service().add(grant, query={"partial": "true"})
        self.assertIn("carl@local got role Janitor without", self.system.events_service().list(max=1)[0].description)

        def allowed():
            requests = [("DELETE", "/v1/vms/guarded"), ("POST", "/v1/vms/guarded/start")]
            return [self.site.request(*it, {"dry_run": True}, token)[0] == 200 for it in requests]

        self.assertEqual((allowed(), sorted(names(permits.list()))), ([True, False], sorted(wanted)))
        # As Ansible changes a role.
        for permit in permits.list():
            permits.permit_service(permit.id).remove()
        self.assertEqual(allowed(), [False, False])
        for number in [17, 18, 19, 21, 22]:
            permits.add(t.Permit(id=str(number)))
        self.assertEqual(allowed(), [False, True])

        power_user = t.Role(id="00000000-0000-0000-0001-000000000002")
        own.permissions_service().add(t.Permission(role=power_user, cluster=DEFAULT))
        self.fails(400, "names no object", own.permissions_service().add, t.Permission(role=power_user))
        self.fails(400, "vm", self.system.permissions_service().add, t.Permission(role=role, user=user, vm=vm.get()))
        listed = own.permissions_service().list(follow="role")
        self.assertEqual({it.role.name: bool(it.vm) for it in listed}, {"Janitor": True, "PowerUserRole": False})
        body = {"name": "carls", "cluster": {"name": "Default"}}
        status, text, _ = self.site.request("POST", f"{API}/vms", body, token)
        self.assertEqual(status, 201, text)
        self.assertEqual(self.site.request("DELETE", "/v1/vms/carls", {"dry_run": True}, token)[0], 403)

    def test_tags_keys_and_searches(self):
        tags, hosts, vm = self.system.tags_service(), self.system.hosts_service(), self.blank("sought")
        user, own, _ = self.user("dora")
        parent = tags.add(t.Tag(name="Sites"))
        child = tags.add(t.Tag(name="West", parent=t.Tag(name="Sites"), description="coast"))
        self.fails(400, "below it", tags.tag_service(parent.id).update, t.Tag(parent=child))
        for owner in [vm, own, hosts.host_service(by_name(hosts, "n2").id)]:
            owner.tags_service().add(t.Tag(name="West"))
        renamed = tags.tag_service(child.id).update(t.Tag(name="East"))
        self.assertEqual((renamed.id, renamed.parent.id, renamed.description), (child.id, parent.id, "coast"))
        services = [self.vms, self.system.users_service(), hosts]
        self.assertEqual([names(it.list(search="tag=east")) for it in services], [["sought"], ["dora"], ["n2"]])
        tags.tag_service(parent.id).remove()
        self.assertEqual([it.list(search="tag=*st") for it in services], [[], [], []])

        own.ssh_public_keys_service().add(t.SshPublicKey(content="ssh-ed25519 AAAA dora"))
        self.assertEqual([it.content for it in own.ssh_public_keys_service().list()], ["ssh-ed25519 AAAA dora"])
        self.assertEqual(self.connection.follow_link(user.domain).name, "internal-authz")
        own.remove()
        self.assertEqual(self.user("dora")[1].ssh_public_keys_service().list(), [])

        vm.disk_attachments_service().add(t.DiskAttachment(disk=new_disk("sought-disk", "two")))
        nic = vm.nics_service().add(t.Nic(name="nic1", vnic_profile=t.VnicProfile(name="ovirtmgmt")))
        for search, expected in [
            (f"Vms: Vnic.mac={nic.mac.address}", ["sought"]),
            ("name=sought and Storage.name=two and creationdate>yesterday", ["sought"]),
            ("name=sought and Storage.name=one", []),
            ("name=none and status=up or name=sought", ["sought"]),
            ("name=sought or name=none status=up", []),
        ]:
            self.assertEqual(names(self.vms.list(search=search)), expected, search)

    def test_ansible_changes_nothing_in_a_second_run(self):
        self.template("pooled")
        self.blank("played")
        user = {"user_name": "eve", "authz_name": "internal-authz"}
        limits = {"clusters": [{"name": "Default", "memory": 20, "cpu": 10}], "storages": [{"size": 9}]}
        rules = {"vm_rule": "positive", "vm_enforcing": True, "host_rule": "positive", "host_enforcing": True}
        members = {"cluster": "Default", "vms": ["played"], "hosts": ["n1"]}
        tasks = [
            ("job", {"description": "play", "steps": [{"description": "A"}, {"description": "B"}]}),
            ("quota", {"name": "quota1", "data_center": "Default"} | limits),
            ("vmpool", {"name": "play", "cluster": "Default", "template": "pooled", "vm_count": 1, "vm_per_user": 1}),
            ("instance_type", {"name": "myit", "rng_device": "hwrng", "rng_bytes": 200, "boot_devices": ["network"]}),
            (
                "role",
                {"name": "role", "administrative": True, "permits": ["manipulate_permissions", "create_instance"]},
            ),
            ("user", {"name": "eve", "authz_name": "internal-authz", "ssh_public_key": "ssh-rsa AAAA eve"}),
            ("permission", user | {"object_type": "cluster", "object_name": "Default", "role": "PowerUserRole"}),
            ("permission_info", user),
            ("affinity_label", {"name": "played"} | members),
            ("affinity_group", {"name": "played", "vms_labels": ["played"]} | rules | members),
            ("tag", {"name": "played", "vms": ["played"], "hosts": ["n1"]}),
        ]
        event = ("event", {"description": "full", "origin": "play", "custom_id": 1, "severity": "warning"})
        auth = {"url": f"https://{ENGINE}{API}", "username": USER, "password": PASSWORD, "ca_file": "ca.pem"}
        environment = os.environ | {"HOME": str(self.site.dir), "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "1"}
        for steps, changed in [([event, *tasks], len(tasks)), (tasks, 0)]:
            steps = [{f"ovirt.ovirt.ovirt_{module}": arguments | {"auth": auth}} for module, arguments in steps]
            Path("admin.yml").write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": steps}]))
            self.assertIn(f"changed={changed} ", sh("ansible-playbook admin.yml </dev/null", env=environment))
        self.groups().group_service(by_name(self.groups(), "played").id).remove()
        labels = self.system.affinity_labels_service()
        labels.label_service(by_name(labels, "played").id).remove()
