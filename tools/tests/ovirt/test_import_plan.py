"""The steps `plan` and `apply` of `quorate import ovirt`, with a mock engine."""

import functools
import json
import uuid
from pathlib import Path

from harness import MIB
from import_harness import ImportCase, SocketProxy, TargetSite
from mock_engine import BLOCK, MockEngine, first_block

ZERO = "00000000-0000-0000-0000-000000000000"
USER_ROLE = "00000000-0000-0000-0001-000000000001"


@functools.cache
def own_target():
    target = TargetSite("planned", 21)
    return target, SocketProxy(target)


class Plan(ImportCase):
    """All tests share a target, so each has its own names, ids, VLAN and MAC addresses."""

    numbers = iter(range(10, 100))

    def setUp(self):
        self.mock, self.number = MockEngine({}), next(self.numbers)
        super().setUp()
        self.target, self.relay = own_target()
        self.add("datacenters", "dc", "", name="Default")
        self.add("clusters", "cluster", self.refer("data_center", "dc"))
        self.add("storagedomains", "domain", "<type>data</type>")
        self.add("networks", "net", f"<vlan id='{self.number}'/>{self.refer('data_center', 'dc')}")
        self.add("vnicprofiles", "profile", self.refer("network", "net"), name=self.name("net"))
        self.add_vm("web", 1)

    def reset_faults(self):
        super().reset_faults()
        self.engine.intercept = self.mock

    def uuid(self, key):
        return str(uuid.uuid5(uuid.NAMESPACE_OID, self.name(key)))

    def name(self, key):
        return f"{key}{self.number}"

    def refer(self, element, key):
        return f"<{element} id='{self.uuid(key)}'/>"

    def add(self, path, key, elements, name=None):
        self.mock.add(path, f"<item id='{self.uuid(key)}'><name>{name or self.name(key)}</name>{elements}</item>")

    def add_disk(self, key, owner=None, elements=""):
        domains = f"<storage_domains>{self.refer('storage_domain', 'domain')}</storage_domains>"
        form = "<format>raw</format><sparse>true</sparse>" if "iso" in elements else "<format>cow</format>"
        self.add("disks", key, f"{form}<provisioned_size>{2 * MIB}</provisioned_size>{domains}{elements}")
        if owner:
            attachment = f"<a id='{self.uuid(key)}'><interface>virtio_scsi</interface>{self.refer('disk', key)}</a>"
            self.mock.add(f"{owner}/diskattachments", attachment)

    def add_nic(self, vm, key, number):
        mac = f"<mac><address>56:6f:00:00:{self.number}:{number:02}</address></mac>"
        self.add(f"vms/{self.uuid(vm)}/nics", key, mac + self.refer("vnic_profile", "profile"))

    def add_vm(self, key, number, elements=""):
        serial = "<serial_number><policy>custom</policy><value>S-1</value></serial_number>"
        self.add("vms", key, f"<memory>{64 * MIB}</memory>{serial}{self.refer('cluster', 'cluster')}{elements}")
        self.add_disk(f"{key}-disk", f"vms/{self.uuid(key)}")
        self.add_nic(key, f"{key}-nic", number)

    def add_other_kinds(self):
        web, cluster, dc = (self.uuid(it) for it in ["web", "cluster", "dc"])
        self.mock.find(f"datacenters/{dc}").append(self.element("<quota_mode>enabled</quota_mode>"))
        self.add(f"datacenters/{dc}/quotas", "quota", "")
        limit = f"<l id='{ZERO}'><vcpu_limit>8</vcpu_limit><memory_limit>4.0</memory_limit></l>"
        self.mock.add(f"datacenters/{dc}/quotas/{self.uuid('quota')}/quotaclusterlimits", limit)
        self.add(f"datacenters/{dc}/qoss", "qos", "<type>network</type><inbound_average>10</inbound_average>")
        addresses = f"<from>56:6f:01:{self.number}:00:00</from><to>56:6f:01:{self.number}:00:ff</to>"
        self.add("macpools", "macs", f"<ranges><range>{addresses}</range></ranges>")
        self.add("bookmarks", "bookmark", "<value>Vms: status=up</value>")
        self.add("instancetypes", "size", f"<memory>{128 * MIB}</memory>")
        self.add_disk("image", elements="<content_type>iso</content_type>")
        self.mock.add(f"vms/{web}/cdroms", f"<cdrom id='{ZERO}'>{self.refer('file', 'image')}</cdrom>")
        self.mock.add(f"vms/{web}/watchdogs", f"<w id='{ZERO}'><model>i6300esb</model><action>pause</action></w>")
        self.add("templates", "base", f"<memory>{64 * MIB}</memory>{self.refer('cluster', 'cluster')}")
        self.add_disk("base-disk", f"templates/{self.uuid('base')}")
        initialization = "<initialization><host_name>db.example.test</host_name></initialization>"
        self.add_vm("db", 2, self.refer("template", "base") + self.refer("quota", "quota") + initialization)
        self.add_vm("pooled", 3, self.refer("template", "base") + self.refer("vm_pool", "pool"))
        self.add("vmpools", "pool", f"<type>manual</type><stateful>true</stateful>{self.refer('cluster', 'cluster')}")
        for path in ["tags", f"vms/{web}/tags"]:
            self.add(path, "tag", "")
        self.add("affinitylabels", "label", "<has_implicit_affinity_group>false</has_implicit_affinity_group>")
        self.add(f"affinitylabels/{self.uuid('label')}/vms", "web", "")
        groups = f"clusters/{cluster}/affinitygroups"
        self.add(groups, "apart", "<positive>false</positive><enforcing>false</enforcing>")
        for vm in ["web", "db"]:
            self.add(f"{groups}/{self.uuid('apart')}/vms", vm, "")
        domain = "<domain><name>internal-authz</name></domain>"
        self.add("users", "ann", f"<user_name>{self.name('ann')}@internal-authz</user_name>{domain}")
        self.add("groups", "staff", domain)
        self.mock.add("roles", f"<role id='{USER_ROLE}'><name>UserRole</name><mutable>false</mutable></role>")
        self.add("roles", "helpdesk", "<mutable>true</mutable><administrative>false</administrative>")
        self.mock.add(f"roles/{self.uuid('helpdesk')}/permits", "<permit id='22'><name>run_vm</name></permit>")
        # The engine also lists the cluster's permission below the VM.
        for path in [f"clusters/{cluster}", f"vms/{web}"]:
            self.add(f"{path}/permissions", "wide", self.refer("role", "helpdesk") + self.refer("group", "staff"))
        self.add(f"vms/{web}/permissions", "own", f"<role id='{USER_ROLE}'/>{self.refer('user', 'ann')}")

    def element(self, xml):
        self.mock.add("scratch", xml)
        return self.mock.lists["scratch"].pop()

    def write_plan(self, edit=lambda _: None):
        out, err = self.launch(f"plan --plan {self.number}.yaml").communicate()
        self.assertEqual(self.process.returncode, 0, err)
        plan = next(it["plan"] for it in map(json.loads, out.splitlines()) if "plan" in it)
        if edit(plan):
            Path(f"{self.number}.yaml").write_text(json.dumps(plan))
        return plan

    def entry(self, plan, key, part="objects"):
        return next(it for it in plan[part] if it["id"] == self.uuid(key))

    @property
    def apply(self):
        return f"apply --plan {self.number}.yaml"

    def events(self):
        """Those of hosts do not come from the importer."""
        lines = self.target.cli("events -o json")
        return sum(lines.count(f'"{kind}') for kind in ["Vm", "Annot", "Role", "Network", "Cluster", "Disk", "Templ"])

    def ids(self, path):
        return [it["id"] for items in self.target.get(path).values() for it in items]

    def assert_other_kinds(self):
        web, cluster, dc = (self.uuid(it) for it in ["web", "cluster", "dc"])
        expected = {
            "macpools": "macs",
            "bookmarks": "bookmark",
            "instancetypes": "size",
            "users": "ann",
            "groups": "staff",
            "roles": "helpdesk",
            "vmpools": "pool",
            f"templates/{self.uuid('base')}/diskattachments": "base-disk",
            f"vms/{web}/tags": "tag",
            f"vms/{web}/affinitylabels": "label",
            f"vms/{web}/nics": "web-nic",
            f"clusters/{cluster}/affinitygroups/{self.uuid('apart')}/vms": "db",
        }
        for path, key in expected.items():
            self.assertIn(self.uuid(key), self.ids(path), path)
        self.assertFalse([it for it in self.target.show("vm list") if it["name"].startswith("import-")])
        db = self.target.get(f"vms/{self.uuid('db')}")
        self.assertEqual([db[it]["id"] for it in ["template", "quota"]], [self.uuid("base"), self.uuid("quota")], dc)
        self.assertEqual(db["initialization"]["host_name"], "db.example.test")
        self.assertEqual(self.target.get(f"vms/{self.uuid('pooled')}")["vm_pool"]["id"], self.uuid("pool"))
        self.assertEqual(self.target.get(f"vms/{web}/cdroms")["cdrom"][0]["file"]["id"], self.uuid("image"))
        grants = self.target.get("/v1/role-assignments", 7443)["items"]
        own = [it for it in grants if str(self.number) in (it["user"] or it["group"])]
        self.assertCountEqual([it["object"] for it in own], [self.name("cluster"), self.name("web")])
        template = next(it for it in self.target.show("template list") if it["name"] == self.name("base"))
        for key, disk in [("image", self.uuid("image")), ("base-disk", template["disks"][0])]:
            self.target.cli(f"disk download {disk} {key}{self.number}.raw")
            content = Path(f"{key}{self.number}.raw").read_bytes()
            self.assertEqual(content, first_block(self.uuid(key)) + bytes(2 * MIB - BLOCK), key)

    def test_plan_only_reads_and_a_second_apply_changes_nothing(self):
        self.mock.denied.add("bookmarks")
        before, plan = self.events(), self.write_plan()
        self.assertEqual({method for method, path in self.engine.requests if "/sso" not in path}, {"GET"})
        self.assertEqual(self.events(), before)
        self.assertIn(("bookmarks", "dropped"), [(it["id"], it["result"]) for it in plan["objects"]])
        self.assertEqual(len(self.step(self.apply)), len(plan["objects"]))
        vm = self.target.show(f"vm show {self.name('web')}")
        self.assertEqual((vm["id"], vm["spec"]["smbios"]["serial"]), (self.uuid("web"), "S-1"))
        self.assertEqual(vm["spec"]["nics"][0]["mac"], f"56:6f:00:00:{self.number}:01")
        self.assertEqual(vm["spec"]["disks"][0]["serial"], self.uuid("web-disk"))
        self.assertEqual(self.ids(f"networks/{self.uuid('net')}/vnicprofiles"), [self.uuid("profile")])
        self.assertEqual(self.phase(self.name("web")), "copying")
        created = self.events()
        self.assertGreater(created, before)
        self.step(self.apply)
        self.assertEqual(self.events(), created)
        self.assertEqual(self.write_plan()["objects"], plan["objects"])

    def test_every_kind_is_created_with_its_id(self):
        self.add_other_kinds()
        plan = self.write_plan()
        self.step(self.apply)
        self.assert_other_kinds()
        created = self.events()
        self.step(self.apply)
        self.assertEqual(self.events(), created)
        self.assertEqual(self.write_plan()["objects"], plan["objects"])

    def test_apply_can_be_killed_after_any_write(self):
        self.add_other_kinds()
        self.write_plan()
        # Each run gets one write further than the last. After an object is complete, the count begins again.
        limit, done, kills = 0, 0, 0
        while True:
            limit += 1
            writes = iter(range(limit - 1, -100_000, -1))
            self.relay.on_write = lambda writes=writes: next(writes) == 0 and self.process.kill()
            code, outcomes, text = self.attempt(self.apply)
            self.assertFalse([it for it in outcomes if it["failed"]])
            if code == 0:
                break
            self.assertEqual(code, -9, text)
            kills += 1
            if len(outcomes) > done:
                limit, done = 0, len(outcomes)
        self.assertGreater(kills, 40)
        self.assert_other_kinds()

    def test_a_vm_follows_its_source_until_the_cutover(self):
        web = f"vms/{self.uuid('web')}"
        self.add_disk("old", web)
        self.write_plan()
        self.step(self.apply)
        self.mock.find(web).find("memory").text = str(128 * MIB)
        self.mock.find(f"disks/{self.uuid('web-disk')}").find("provisioned_size").text = str(4 * MIB)
        for path in ["disks", f"{web}/diskattachments", f"{web}/nics"]:
            self.mock.lists[path].pop()
        self.add_disk("new", web)
        self.add_nic("web", "other-nic", 1)
        self.step(self.apply)
        self.assertEqual(self.target.get(web)["memory"], str(128 * MIB))
        self.assertEqual(self.ids(f"{web}/diskattachments"), [self.uuid("web-disk"), self.uuid("new")])
        self.assertEqual(self.ids(f"{web}/nics"), [self.uuid("other-nic")])
        self.assertEqual(self.target.show(f"disk show {self.uuid('web-disk')}")["bytes"], 4 * MIB)
        self.assertNotIn(self.uuid("old"), self.ids("disks"))

    def test_edits_are_kept_and_mistakes_are_rejected(self):
        self.add_vm("db", 2)

        def mapped(key, target):
            return lambda plan: self.entry(plan, key, "mappings").update(target=target) or True

        self.write_plan(mapped("domain", "absent"))
        self.step_fails(self.apply, "absent, which is no data domain")
        self.write_plan(mapped("domain", "data"))
        self.write_plan(mapped("cluster", ""))
        self.step_fails(self.apply, "to nothing")
        self.write_plan(mapped("cluster", "Default"))
        self.write_plan(lambda plan: self.entry(plan, "db").update(skip=True) or True)
        self.add_vm("late", 3)
        self.mock.find(f"vms/{self.uuid('web')}").append(self.element("<stateless>true</stateless>"))
        code, outcomes, text = self.attempt(self.apply)
        failed = [it["name"] for it in outcomes if it["failed"] and it["text"].endswith("run plan again")]
        self.assertEqual((code, sorted(failed)), (1, [self.name("late"), self.name("web")]), text)
        self.assertNotIn(self.uuid("web"), self.ids("vms"))
        self.write_plan()
        self.step(self.apply)
        self.assertEqual(self.target.show(f"vm show {self.name('web')}")["cluster_name"], "Default")
        self.assertNotIn(self.uuid("db"), self.ids("vms"))
        self.write_plan(lambda plan: plan.update(source="https://other.example.test") or True)
        self.step_fails(self.apply, "the plan is for https://other.example.test")

    def test_an_object_that_appears_after_the_plan_is_not_adopted(self):
        self.write_plan()
        self.target.cli(f"network create {self.name('net')} --vlan {self.number + 100}")
        self.step_fails(self.apply, f"it is merged with this site's network {self.name('net')}")
        self.assertNotIn(self.uuid("web"), self.ids("vms"))
        self.assertNotIn(self.uuid("net"), self.ids("networks"))
