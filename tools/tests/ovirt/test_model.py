"""The table of oVirt's model: against the SDK's types, and against the API."""

import enum
import json
import re
import unittest
import uuid
from pathlib import Path

from harness import API, MIB, REPOSITORY, Case, by_name, new_disk, until
from ovirtsdk4 import reader, readers
from ovirtsdk4 import types as t

CLASSES = {"operating_system": "OperatingSystemInfo", "host_numa_node": "NumaNode", "vm_numa_node": "VirtualNumaNode"}
ELEMENT = re.compile(r"([^:=>]+)(?:>\w+)?(?::([^=]+))?(?:=(.*))?")
SAMPLES = {"text": "some <text>", "bool": "true", "int": "3", "decimal": "1.5"}
DEFAULT = {"name": "Default"}


def table():
    """By type and path: the kind, the value type, the default or the neutral values, and the reason."""
    files = [REPOSITORY / f"hostd/ovirt/model/{name}.txt" for name in ["common", "vm", "disks", "infra", "admin"]]
    lines = [line for file in files for line in file.read_text().splitlines() if line and line[0] != "#"]
    rows, section = {name: {} for line in lines if line[0] == "[" for name in line[1:-1].split() if name != "*"}, []
    for line in lines:
        if line[0] == "[":
            section = list(rows) if line == "[*]" else line[1:-1].split()
            continue
        kind, *elements = line.partition(" -- ")[0].split()
        for path, value_type, values in (ELEMENT.fullmatch(element).groups() for element in elements):
            for name in section:
                rows[name][path] = (kind, value_type, values, line.partition(" -- ")[2])
    del rows["action"]
    return rows


def sdk_members():
    """By class and element: the name of a class, an enum class or a scalar type, and whether it is a list."""
    classes = {}
    for name, body in re.findall(
        r"class (\w+)Reader\(.*?\n(.*?)def read_many", Path(readers.__file__).read_text(), re.DOTALL
    ):
        members = classes[name] = {"id": ("text", False)} if "get_attribute('id')" in body else {}
        for element, call in re.findall(r"tag == '(\w+)':\s+obj\.\w+ = (.*)", body):
            owner, method, values = re.match(r"(\w*)Reader\.read_(\w+)\((?:types\.(\w+))?", call).groups()
            scalar = {"string": "text", "boolean": "bool", "integer": "int"}.get(method.rstrip("s"), method)
            members[element] = (
                getattr(t, values) if values else owner or scalar,
                method == "many" or method[-1] == "s",
            )
    classes["Method"]["id"] = (t.SsoMethod, False)
    return classes


def parse(text):
    """A value type as a name, a set of choices, a dictionary of members or a list of one type."""
    if text[0] == "[":
        return [parse(text[1:-1])]
    if text[0] != "{":
        return set(text.split("|")) - {""} if "|" in text else text
    members, depth = [""], 0
    for character in text[1:-1]:
        depth += (character == "{") - (character == "}")
        if character == "," and not depth:
            members.append("")
        else:
            members[-1] += character
    return {member.partition(":")[0]: parse(member.partition(":")[2] or "text") for member in members}


def sample(value_type, unlike=None):
    if isinstance(value_type, dict):
        return {name: sample(member) for name, member in value_type.items()}
    if isinstance(value_type, list):
        return [sample(value_type[0])]
    if isinstance(value_type, set) or value_type == "bool":
        return max(it for it in (["false", "true"] if value_type == "bool" else value_type) if it != unlike)
    return {"id": str(uuid.uuid4())} if value_type == "ref" else SAMPLES[value_type]


def nested(path, value):
    for name in reversed(path.split("/")):
        value = {name: value}
    return value


def at(tree, path):
    for name in path.split("/"):
        tree = tree.get(name, {})
    return json.loads(json.dumps(tree), object_hook=lambda it: {k: v for k, v in it.items() if k != "href"})


TABLE, MEMBERS = table(), sdk_members()


class Table(unittest.TestCase):
    def check_type(self, value_type, found, is_list):
        if is_list:
            ((item,),) = value_type.values()
            self.check_type(item, found, False)
        elif isinstance(found, enum.EnumMeta):
            self.assertIsInstance(value_type, set)
            self.assertLessEqual(value_type, {it.value for it in found})
        elif value_type == "ref":
            self.assertTrue(issubclass(getattr(t, found), t.Identified))
        elif isinstance(value_type, dict):
            for name, member in value_type.items():
                self.check_type(member, *MEMBERS[found][name])
        else:
            self.assertEqual("text" if isinstance(value_type, set) else value_type, found)

    def uncovered(self, rows, owner, prefix=""):
        for name, (found, _) in MEMBERS[owner].items():
            path = prefix + name
            if path not in rows and any(known.startswith(path + "/") for known in rows):
                yield from (it for it in self.uncovered(rows, found, path + "/") if not self.is_identity(it, found))
            elif path not in rows:
                yield path

    def is_identity(self, path, owner):
        """A version or a connection inherits these, but an engine does not return them."""
        return issubclass(getattr(t, owner), t.Identified) and path.rsplit("/")[-1] in [
            "id",
            "name",
            "description",
            "comment",
        ]

    def test_it_has_exactly_the_elements_of_the_sdk(self):
        for name, rows in TABLE.items():
            owner = CLASSES.get(name, name.title().replace("_", "").replace("Openstack", "OpenStack"))
            with self.subTest(name):
                self.assertEqual(list(self.uncovered(rows, owner)), [])
            for path, (kind, value_type, _, _) in rows.items():
                # The section `[*]` also reaches the imports, which have no identity.
                if path in ["id", "name", "description", "comment"] and not issubclass(getattr(t, owner), t.Identified):
                    continue
                with self.subTest(f"{name}/{path}"):
                    found, is_list = owner, False
                    for element in path.split("/"):
                        found, is_list = MEMBERS[found][element]
                    if kind == "stored" or value_type:
                        self.check_type(parse(value_type or "text"), found, is_list)


class Api(Case):
    def add(self, path, **body):
        created = self.site.json("POST", path, body)["href"].removeprefix(f"{API}/")
        self.addCleanup(self.site.request, "DELETE", f"{API}/{created}")
        return created

    def get(self, path, token=None):
        status, text, _ = self.site.request("GET", f"{API}/{path}", token=token, Accept="application/json")
        self.assertEqual(status, 200, text)
        return json.loads(text)

    def rejects(self, status, text, method, path, body):
        response = self.site.request(method, f"{API}/{path}", body, Accept="application/json")
        self.assertIn(text, json.loads(response[1]).get("detail", response[1]))
        self.assertEqual(response[0], status)

    def objects(self):
        """The path of an object of each type that has a PUT."""
        add, vm = self.add, self.add("vms", name="model", cluster=DEFAULT)
        center, cluster = add("datacenters", name="model"), add("clusters", name="model")
        disk = self.disks.add(new_disk("model"))
        self.addCleanup(self.site.request, "DELETE", disk.href)
        until("the disk is ready", lambda: self.get(f"disks/{disk.id}")["status"] == "ok")
        network, attachment = (
            add("networks", name="model", vlan={"id": 73}),
            add(f"{vm}/diskattachments", disk={"id": disk.id}),
        )
        template = add("templates", name="model", vm={"name": "model"})
        until("the template is ready", lambda: self.get(template)["status"] == "ok")
        return {
            "vm": vm,
            "template": template,
            "nic": add(f"{vm}/nics", name="nic1"),
            "vm_numa_node": add(f"{vm}/numanodes", index=0, cpu={"cores": {"core": [{"index": 0}]}}),
            "disk": f"disks/{disk.id}",
            "disk_attachment": attachment,
            "data_center": center,
            "cluster": cluster,
            "network": network,
            "vnic_profile": add(f"{network}/vnicprofiles", name="other"),
            "affinity_group": add(f"{cluster}/affinitygroups", name="model", positive=True),
            "tag": add("tags", name="model"),
            "instance_type": add("instancetypes", name="model", memory=64 * MIB),
            "host": f"hosts/{by_name(self.system.hosts_service(), 'n3').id}",
            "storage_domain": f"storagedomains/{by_name(self.system.storage_domains_service(), 'two').id}",
        }

    def test_stored_elements_come_back_and_rejected_ones_fail(self):
        site = self.site
        for name, path in self.objects().items():
            stored = {}
            for element, (kind, value_type, values, reason) in TABLE[name].items():
                if kind == "rejected":
                    with self.subTest(f"{name}/{element}"):
                        self.rejects(400, reason, "PUT", path, nested(element, "other"))
                elif kind == "stored" and element != "name":
                    stored[element] = sample(parse(value_type or "text"), values)
            if "mac_pool" in stored:
                # A data center passes it on to its clusters, so it must exist.
                stored["mac_pool"] = {"id": self.get("macpools")["mac_pool"][0]["id"]}
            body, emptied = {}, {}
            for element, value in stored.items():
                for tree, content in [(body, value), (emptied, "")]:
                    *parents, last = element.split("/")
                    for parent in parents:
                        tree = tree.setdefault(parent, {})
                    tree[last] = content
            with self.subTest(name):
                # Other tests leave values on the objects that all share.
                before = site.json("PUT", path, emptied)
                try:
                    site.json("PUT", path, body)
                    shown = self.get(path)
                    reader.Reader.read(site.request("GET", f"{API}/{path}")[1].encode())
                    self.assertEqual({element: at(shown, element) for element in stored}, stored)
                finally:
                    shown = site.json("PUT", path, emptied)
                self.assertEqual([at(shown, it) for it in stored], [at(before, it) for it in stored])

    def test_the_sdk_reads_every_collection(self):
        self.objects()
        links, seen = [link["href"] for link in self.get("")["link"] if "?" not in link["href"]], set()
        for href in links:
            status, text, _ = self.site.request("GET", href)
            with self.subTest(href):
                self.assertEqual(status, 200, text)
                for item in reader.Reader.read(text.encode()):
                    self.assertIsNotNone(item.id)
                (items,) = self.get(href.removeprefix(API)).values()
                if items and (pattern := re.sub(r"[0-9a-f-]{36}", "*", href)) not in seen:
                    seen.add(pattern)
                    reader.Reader.read(self.site.request("GET", items[-1]["href"])[1].encode())
                    links.extend(link["href"] for item in [items[0], items[-1]] for link in item.get("link", []))
        self.assertGreater(len(seen), 30)

    def test_an_invalid_element_changes_nothing(self):
        vm = self.add("vms", name="checked", cluster=DEFAULT, memory=64 * MIB)
        for text, body in [
            ("`display/monitors` must be a number", {"display": {"monitors": "two"}}),
            ("`display/monitor` is unknown", {"display": {"monitor": 2}}),
            ("at most 4096 bytes", {"origin": "x" * 5000}),
            ("`tags` is a collection", {"tags": {"tag": [{"name": "a"}]}}),
            ("cannot be emptied", {"os": {"boot": {"devices": {}}}}),
        ]:
            self.rejects(400, text, "PUT", vm, body | {"memory": 96 * MIB})
        self.assertEqual(self.site.show("vm show checked")["spec"]["memory_mib"], 64)
        # The first key is that of earlier releases. The VM's admin can write the second.
        values = {"ovirt/type": "desktop", "ovirt/display/monitors": "two"}
        self.site.request("PATCH", "/v1/vms/checked/annotations", {"values": values})
        shown = self.vms.list(search="name=checked")[0]
        self.assertEqual((shown.type, shown.display.monitors), (t.VmType.DESKTOP, 1))

    def test_a_chosen_id_replaces_the_native_one(self):
        site, (center, cluster, network, nic) = self.site, (str(uuid.uuid4()) for _ in range(4))
        self.add("datacenters", id=center, name="old")
        self.add("networks", id=network, name="Old_Net", vlan={"id": 74})
        self.assertEqual(
            self.add("clusters", id=cluster, name="old", data_center={"id": center}), f"clusters/{cluster}"
        )
        self.rejects(409, "exists", "POST", "clusters", {"id": cluster, "name": "second"})
        native = by_name(self.system.clusters_service(), "Default").id
        self.rejects(409, "exists", "POST", "clusters", {"id": native, "name": "second"})
        self.assertNotIn("second", site.cli("cluster list"))
        vm = self.add("vms", name="old", cluster={"id": cluster})
        self.assertEqual(
            self.add(f"{vm}/nics", id=nic, name="nic1", vnic_profile={"name": "Old_Net"}), f"{vm}/nics/{nic}"
        )
        self.rejects(409, "this id", "POST", f"{vm}/nics", {"id": nic, "name": "nic2"})
        site.json("PUT", f"clusters/{cluster}", {"id": cluster, "name": "renamed"})

        shown = self.get(f"{vm}?follow=cluster.data_center,nics.vnic_profile")
        self.assertEqual((shown["cluster"]["id"], shown["cluster"]["data_center"]["id"]), (cluster, center))
        self.assertEqual(shown["nics"]["nic"][0]["vnic_profile"]["network"]["href"], f"{API}/networks/{network}")
        self.assertEqual([it.name for it in self.system.clusters_service().list(search=f"id={cluster}")], ["renamed"])
        site.cli("user create owner")
        site.cli("role grant admin --vm old --user owner")
        self.assertEqual(self.get(vm, site.cli("user token owner"))["cluster"]["id"], cluster)
        # The id of a tag is derived from its name.
        tag = self.add("tags", name="former", description="kept")
        self.assertEqual(site.json("PUT", tag, {"name": "latter"})["href"], f"{API}/{tag}")
        self.assertEqual(self.get(self.add("tags", name="former"))["name"], "former")
        self.assertEqual((self.get(tag)["name"], self.get(tag)["description"]), ("latter", "kept"))
        # The id of a NIC has no meaning outside of its VM.
        self.add(f"{vm}/nics", id=native, name="nic2")
        self.assertEqual(self.get(f"clusters/{native}")["name"], "Default")
        self.doCleanups()
        self.assertNotIn(cluster, site.request("GET", "/v1/annotations")[1])

    def test_settings_take_effect(self):
        site, display = self.site, {"type": "spice", "keyboard_layout": "en-us", "port": -1, "secure_port": -1}
        body = {
            "display": display,
            "cpu_shares": 2048,
            "bios": {"type": "i440fx_sea_bios"},
            "time_zone": {"name": "Korea Standard Time"},
            "memory": 256 * MIB,
            "memory_policy": {"ballooning": False, "guaranteed": 128 * MIB},
            "migration_downtime": 700,
            "placement_policy": {"affinity": "pinned", "hosts": {"host": [{"name": "n3"}]}},
            "cpu": {"topology": {"sockets": 2}},
        }
        vm = self.add("vms", name="tuned", cluster=DEFAULT, **body)
        spec, shown = site.show("vm show tuned")["spec"], self.get(vm)
        self.assertEqual(
            (spec["cpu"]["weight"], spec["virtio_transitional"], spec["clock_offset_minutes"]), (200, True, 540)
        )
        self.assertEqual((spec["guaranteed_memory_mib"], spec["migration"]["automatic"]), (256, False))
        self.assertEqual(
            (spec["migration"]["downtime_ms"], shown["memory_policy"]["guaranteed"]), (700, str(128 * MIB))
        )
        (group,) = [it for it in site.show("affinity-group list") if it["vms"] == ["tuned"]]
        self.assertNotIn(group["name"], json.dumps(self.get(f"clusters/{shown['cluster']['id']}/affinitygroups")))
        self.assertEqual((group["hosts"], group["with_hosts"]), (["n3"], "together"))
        self.assertEqual(site.json("PUT", vm, shown), shown)
        self.add("vms", name="quoted", cluster=DEFAULT, quota=shown["quota"] | {"name": "Default"})

        change = {"placement_policy": {"affinity": "migratable", "hosts": {}}, "memory_policy": {"ballooning": True}}
        self.assertEqual(site.json("PUT", vm, change)["placement_policy"], {"affinity": "migratable"})
        self.assertEqual(site.show("vm show tuned")["spec"]["guaranteed_memory_mib"], 128)
        self.assertNotIn("tuned", json.dumps(site.show("affinity-group list")))
        site.cli("vm set tuned --migrate-automatically false")
        self.assertEqual(self.get(vm)["placement_policy"], {"affinity": "user_migratable"})

        nodes = f"{vm}/numanodes"
        self.rejects(400, "equal share", "POST", nodes, {"index": 0, "cpu": {"cores": {"core": [{"index": 1}]}}})
        for index in [0, 1]:
            self.add(nodes, index=index, memory=128, cpu={"cores": {"core": [{"index": index}]}})
        self.assertEqual(site.show("vm show tuned")["spec"]["numa_nodes"], 2)
        for name in ["numanodes", "watchdogs", "graphicsconsoles"]:
            for item in next(iter(self.get(f"{vm}/{name}").values())):
                site.json("DELETE", f"{vm}/{name}/{item['id']}")
            self.assertEqual(list(self.get(f"{vm}/{name}").values()), [[]])
        self.assertEqual(self.add(f"{vm}/graphicsconsoles", protocol="spice"), f"{vm}/graphicsconsoles/7370696365")
        self.add(f"{vm}/watchdogs", model="i6300esb", action="pause")
        self.assertEqual(site.show("vm show tuned")["spec"]["on_watchdog"], "pause")

    def test_a_nic_joins_the_guest_with_its_profile(self):
        site, vm = self.site, self.add("vms", name="wired", cluster=DEFAULT)
        self.add("networks", name="second", vlan={"id": 75})
        nic = self.add(f"{vm}/nics", name="nic1", interface="e1000")
        self.add(f"{nic}/networkfilterparameters", name="IP", value="10.0.0.5")
        mac = self.get(nic)["mac"]["address"]
        self.assertEqual(site.show("vm show wired")["spec"].get("nics", []), [])
        for name in ["second", "ovirtmgmt"]:
            self.assertEqual(site.json("PUT", nic, {"vnic_profile": {"name": name}})["interface"], "e1000")
            (native,) = site.show("vm show wired")["spec"]["nics"]
            self.assertEqual((native["network"], native["model"], native["mac"]), (name, "e1000e", mac))
        self.assertNotIn("vnic_profile", site.json("PUT", nic, {"vnic_profile": {}}))
        site.json("DELETE", nic)
        self.assertNotIn("nic1", site.request("GET", f"/v1/annotations?object=vm/{vm.split('/')[1]}")[1])

    def test_stop_time_changes_with_each_run(self):
        vm = self.guest("timed")
        before = vm.get().stop_time
        vm.start()
        until("the VM has started", lambda: self.site.show("vm show timed").get("started"))
        self.site.cli("vm stop timed --power-off --wait")
        self.assertGreater(vm.get().stop_time, before)

    def test_a_native_template_shows_the_bootable_disk_of_its_boot_order(self):
        vm = self.add("vms", name="native", cluster=DEFAULT)
        for alias in ["native-data", "native-root"]:
            disk = {"alias": alias, "provisioned_size": MIB, "storage_domain": {"name": "one"}}
            self.site.json("POST", f"{vm}/diskattachments", {"disk": disk, "bootable": alias == "native-root"})
        self.site.cli("template create native native")
        template = f"templates/{by_name(self.system.templates_service(), 'native').id}"
        self.addCleanup(self.site.request, "DELETE", f"{API}/{template}")
        until("the template is ready", lambda: self.get(template)["status"] == "ok")
        attachments = self.get(f"{template}/diskattachments")["disk_attachment"]
        self.assertEqual([it["bootable"] for it in attachments], ["false", "true"])

    def test_copies_keep_what_identifies_a_device(self):
        site, profile = self.site, {"name": "ovirtmgmt"}
        vm = self.add("vms", name="mold", cluster=DEFAULT, usb={"enabled": True}, cpu_shares=512)
        self.add(f"{vm}/nics", name="Front_End", vnic_profile=profile, description="public")
        for alias in ["mold data", "mold root"]:
            disk = {"alias": alias, "provisioned_size": MIB, "storage_domain": {"name": "one"}, "description": alias}
            site.json("POST", f"{vm}/diskattachments", {"disk": disk, "bootable": alias == "mold root"})
        template = self.add("templates", name="mold", vm={"name": "mold"}, memory=512 * MIB)
        until("the template is ready", lambda: self.get(template)["status"] == "ok")
        self.add(f"{template}/nics", name="Back_End", vnic_profile=profile)
        copy = self.add("vms", name="cast", cluster=DEFAULT, template={"name": "mold"})
        for path in [template, copy]:
            shown = self.get(f"{path}?follow=nics,disk_attachments.disk")
            disks = [
                (it["disk"]["alias"], it["disk"]["description"], it["bootable"])
                for it in shown["disk_attachments"]["disk_attachment"]
            ]
            self.assertEqual(disks, [("mold data", "mold data", "false"), ("mold root", "mold root", "true")])
            nics = [(it["name"], it.get("description")) for it in shown["nics"]["nic"]]
            self.assertEqual(nics, [("Front_End", "public"), ("Back_End", None)])
            self.assertEqual(
                (shown["usb"]["enabled"], shown["cpu_shares"], shown["memory"]), ("true", "512", str(512 * MIB))
            )
        self.assertEqual([nic["id"] for nic in site.show("vm show cast")["spec"]["nics"]], ["front-end", "back-end"])
