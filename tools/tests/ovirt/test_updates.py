"""What an update does not name stays as it is, and what comes with `start` lasts for one run."""

import base64
import json
import re
from pathlib import Path
from typing import Any

from harness import API, MIB, Case, sh, until, with_kvm

UNATTEND = '<unattend xmlns="urn:schemas-microsoft-com:unattend"><!-- one-time --></unattend>'


def ssh_key(comment: str) -> str:
    blob = b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + comment.encode().ljust(32)
    return f"ssh-ed25519 {base64.b64encode(blob).decode()} {comment}"


OWNER = {"user_name": "ann", "authorized_ssh_keys": ssh_key("ann"), "custom_script": "#!/bin/sh\necho hello\n"}
BUILDER = {"user_name": "root", "authorized_ssh_keys": ssh_key("one-time")}


class Updates(Case):
    def spec(self, name: str) -> Any:
        return self.site.show(f"vm show {name}")["spec"]

    def run_once(self, name: str, reads_seed: bool = False, **elements: Any) -> Any:
        """Starts and stops the VM, whose definition must not change. Returns the initialization of that run.

        Events mask the user data, so `reads_seed` takes it from the guest's seed disk.
        """
        site, before = self.site, self.site.show(f"vm show {name}")
        site.json("POST", f"vms/{before['id']}/start", {"use_initialization": True, "vm": elements})
        if reads_seed:
            self.reach(self.vms.vm_service(before["id"]), "up")
            seed = Path(site.show(f"vm show {name}")["host_name"], "run/vm", before["id"], "seed.img")
            sh(f"mtype -i {seed} ::user-data >{name}.user-data")
        site.cli(f"vm stop {name} --power-off --wait")
        self.assertEqual(self.spec(name).get("first_boot"), before["spec"].get("first_boot"))
        self.assertEqual(self.spec(name), before["spec"])
        stream = site.request("GET", "/v1/events?follow=false&after_seq=0&kind=VmRunOnceInitialized")[1]
        run = json.loads(re.findall("event: event\ndata: (.*)", stream)[-1])["data"]
        if reads_seed:
            run["first_boot"]["user_data"] = Path(f"{name}.user-data").read_text()
        return run

    def test_what_comes_with_start_reaches_no_copy(self) -> None:
        site, vm, cluster = self.site, self.guest("packer"), {"name": "Default"}
        run = self.run_once("packer", initialization=BUILDER, os={"boot": {"devices": {"device": ["hd"]}}})
        self.assertEqual(run["first_boot"]["user_data"], "******")
        run = self.run_once("packer", initialization={"custom_script": UNATTEND})
        self.assertEqual((run["first_boot"], run["unattend"]), (None, "******"))

        snapshot = {"id": site.json("POST", f"vms/{vm.get().id}/snapshots", {"description": "built"})["id"]}
        for path, body in [
            ("templates", {"name": "packed", "vm": {"name": "packer"}}),
            ("vms", {"name": "packer1", "cluster": cluster, "template": {"name": "packed"}}),
            ("vms", {"name": "packer2", "cluster": cluster, "snapshots": {"snapshot": [snapshot]}}),
            (f"vms/{vm.get().id}/clone", {"vm": {"name": "packer3"}}),
        ]:
            site.json("POST", path, body)
            until("the copy is ready", lambda: not self.vms.list(search="name=packer* and status=image_locked"))
        self.assertNotIn("one-time", json.dumps([self.spec(f"packer{number}") for number in [1, 2, 3]]))
        site.cli("vm export packer packer.ova")
        self.assertFalse(b"one-time" in Path("packer.ova").read_bytes())

    @with_kvm
    def test_start_merges_with_the_definition(self) -> None:
        self.site.json("PUT", f"vms/{self.guest('merged').get().id}", {"initialization": OWNER})
        defined = self.spec("merged")["first_boot"]
        run = self.run_once("merged", reads_seed=True, initialization={"host_name": "once"})
        self.assertEqual(run["first_boot"], defined | {"host_name": "once"})
        run = self.run_once("merged", reads_seed=True, initialization=BUILDER)
        kind, parts = run["first_boot"]["user_data"].split("\n", 1)
        self.assertIn(BUILDER["authorized_ssh_keys"], json.loads(parts)[0])
        self.assertEqual((kind, json.loads(parts)[1]), ("#cloud-config-archive", OWNER["custom_script"]))

    def test_each_element_of_the_initialization_changes_alone(self) -> None:
        site, path = self.site, f"vms/{self.blank('one-by-one').get().id}"
        site.json("POST", f"{path}/nics", {"name": "nic1", "vnic_profile": {"name": "ovirtmgmt"}})
        nics = {"nic_configuration": [{"name": "eth0", "ip": {"address": "10.0.0.79", "netmask": "24"}}]}
        expected = OWNER | {"host_name": "first", "dns_servers": "10.0.0.254"}
        site.json("PUT", path, {"initialization": expected | {"nic_configurations": nics}})
        defined = self.spec("one-by-one")["first_boot"]
        for name, value in [
            ("host_name", "second"),
            ("timezone", "Asia/Seoul"),
            ("user_name", "root"),
            ("custom_script", "#cloud-config\npackages: [git]\n"),
            ("authorized_ssh_keys", ssh_key("other")),
            ("regenerate_ssh_keys", "true"),
            ("dns_servers", "10.0.0.253"),
            ("timezone", ""),
            ("custom_script", ""),
            ("user_name", "bob"),
        ]:
            expected[name] = value
            shown = site.json("PUT", path, {"initialization": {name: value}})["initialization"]
            others = {name: value for name, value in shown.items() if name != "nic_configurations"}
            self.assertEqual(others, {name: value for name, value in expected.items() if value})
        site.json("PUT", path, {"initialization": shown})
        user, data = {"name": "bob", "ssh_keys": [ssh_key("other")]}, "#cloud-config\nssh_deletekeys: true\n"
        changed = {"host_name": "second", "dns": ["10.0.0.253"], "user": user, "user_data": data}
        self.assertEqual(self.spec("one-by-one")["first_boot"], defined | changed)
        site.request("PUT", f"{API}/{path}", "<vm><initialization><nic_configurations/></initialization></vm>")
        self.assertNotIn("10.0.0.79", json.dumps(self.spec("one-by-one")))
        site.request("PUT", f"{API}/{path}", "<vm><initialization/></vm>")
        self.assertIsNone(self.spec("one-by-one").get("first_boot"))

    def test_an_empty_script_clears_the_unattend_file(self) -> None:
        path = f"vms/{self.blank('unattended').get().id}"
        self.site.json("PUT", path, {"initialization": {"custom_script": UNATTEND}})
        self.site.json("PUT", path, {"initialization": {"host_name": "kept"}})
        self.assertEqual(self.spec("unattended")["unattend"], UNATTEND)
        self.site.request("PUT", f"{API}/{path}", "<vm><initialization><custom_script/></initialization></vm>")
        self.assertEqual(self.spec("unattended").get("unattend", ""), "")

    def test_a_new_vm_merges_with_its_template(self) -> None:
        site, body = self.site, {"name": "heir", "cluster": {"name": "Default"}, "template": {"name": "keyed"}}
        site.json("PUT", f"vms/{self.guest('keyed').get().id}", {"initialization": OWNER})
        template = site.json("POST", "templates", {"name": "keyed", "vm": {"name": "keyed"}})
        self.reach(self.system.templates_service().template_service(template["id"]), "ok")
        site.json("POST", "vms", body | {"initialization": {"host_name": "own"}})
        self.assertEqual(self.spec("heir")["first_boot"], self.spec("keyed")["first_boot"] | {"host_name": "own"})

    def test_the_maximum_memory_and_the_clipboard_are_settings(self) -> None:
        body = {"memory_policy": {"max": 2048 * MIB}, "display": {"copy_paste_enabled": True}}
        vm = self.site.json("POST", "vms", {"name": "growing", "cluster": {"name": "Default"}, **body})
        self.addCleanup(self.site.json, "DELETE", f"vms/{vm['id']}")
        self.site.json("PUT", f"vms/{vm['id']}?next_run=true", {"memory": 256 * MIB})
        spec = self.spec("growing")
        self.assertEqual((spec["memory_mib"], spec["max_memory_mib"], spec["clipboard"]), (256, 2048, True))

    def change_each(self, path: str, elements: dict[str, str]) -> None:
        """Sets one element at a time. All that were set before must keep their values."""
        done = {}
        for name, value in elements.items():
            body: Any = value
            for part in reversed(name.split("/")):
                body = {part: body}
            response, done[name] = self.site.json("PUT", path, body), value
            for known, expected in done.items():
                shown = response
                for part in known.split("/"):
                    shown = shown[part]
                self.assertEqual(shown, expected, f"{known} after {name}")

    def test_the_power_saving_properties_are_settings(self) -> None:
        site, element = self.site, "custom_scheduling_policy_properties"

        def shown() -> dict[str, str]:
            return {it["name"]: it["value"] for it in site.json("GET", path)[element]["property"]}

        given = {"HighUtilization": "70", "EnableAutomaticHostPowerManagement": "true", "HostsInReserve": "2"}
        properties = [{"name": name, "value": value} for name, value in given.items()]
        body = {"name": "thrifty", "scheduling_policy": {"name": "power_saving"}, element: {"property": properties}}
        path = f"clusters/{site.json('POST', 'clusters', body)['id']}"
        self.addCleanup(site.json, "DELETE", path)
        settings = site.show("cluster show thrifty")["power_saving"]
        self.assertEqual((settings, shown()), ({"power_off_idle_hosts": True, "hosts_in_reserve": 2}, given))
        site.cli("cluster set thrifty --hosts-in-reserve 3")
        self.assertEqual(shown(), given | {"HostsInReserve": "3"})
        site.json("PUT", path, {element: {"property": properties[:1]}})
        settings = site.show("cluster show thrifty")["power_saving"]
        self.assertEqual(settings, {"power_off_idle_hosts": False, "hosts_in_reserve": 1})

    def test_other_partial_updates_keep_the_rest(self) -> None:
        def add(path: str, **body: Any) -> str:
            created = f"{path}/{self.site.json('POST', path, body)['id']}"
            self.addCleanup(self.site.json, "DELETE", created)
            return created

        cluster, network = add("clusters", name="kept"), add("networks", name="kept", vlan={"id": 41})
        group = add(f"{cluster}/affinitygroups", name="kept", positive=True)
        vm = add("vms", name="kept", cluster={"name": "Default"})
        nic = add(f"{vm}/nics", name="nic1", vnic_profile={"name": "ovirtmgmt"})
        for path, elements in [
            (vm, "cpu/topology/cores=2 cpu/mode=host_passthrough cpu/topology/sockets=3 description=a comment=b"),
            (vm, f"memory_policy/guaranteed={64 * MIB} memory_policy/max={4096 * MIB} memory={128 * MIB}"),
            (vm, "high_availability/priority=7 os/type=rhel_9x64 high_availability/enabled=true type=desktop"),
            (nic, "linked=false mac/address=56:6f:00:00:00:41 interface=e1000e name=Front"),
            (cluster, "memory_policy/over_commit/percent=150 ha_reservation=true ballooning_enabled=true"),
            (cluster, "description=a ballooning_enabled=true ksm/enabled=true name=still"),
            (group, "vms_rule/positive=false vms_rule/enforcing=true hosts_rule/positive=false priority=9"),
            (network, "description=a mtu=1400 vlan/id=42"),
        ]:
            with self.subTest(elements):
                self.change_each(path, dict(element.split("=") for element in elements.split()))
