"""The collection ovirt.ovirt."""

import json
import os
import re
from pathlib import Path

from harness import API, ENGINE, PASSWORD, USER, Case, sh, with_kvm

PLAYBOOK = Path(__file__).resolve().with_name("site.yml")


class Ansible(Case):
    @with_kvm
    def test_a_second_run_changes_nothing_and_the_inventory_has_the_vms(self):
        site = self.site
        login = {
            "url": f"https://{ENGINE}{API}",
            "username": USER,
            "password": PASSWORD,
            "cafile": f"{site.dir}/ca.pem",
        }
        environment = os.environ | {f"OVIRT_{name.upper()}": value for name, value in login.items()}
        environment |= {"HOME": str(site.dir), "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "1"}
        self.blank("retired")
        for changed in [15, 0]:
            output = sh(f"ansible-playbook {PLAYBOOK} </dev/null", env=environment)
            print(re.search("ok=.*", output)[0])
            self.assertIn(f"changed={changed} ", output)

        Path("ovirt.yml").write_text(
            json.dumps({"plugin": "ovirt.ovirt.ovirt"} | {f"ovirt_{k}": v for k, v in login.items()})
        )
        listed = json.loads(
            sh("ansible-inventory -i ovirt.yml --list </dev/null", env=environment),
            object_hook=lambda value: value.get("__ansible_unsafe", value),
        )["_meta"]["hostvars"]
        self.assertEqual(sorted(listed), sorted(vm["name"] for vm in site.show("vm list")))
        facts = [listed["app1"][name] for name in ["status", "template", "os", "tags", "affinity_groups"]]
        self.assertEqual(facts, ["up", "rhel9", "rhel_9x64", ["Apps"], ["apps"]])
        site.cli("vm stop app1 --power-off --wait")
        spec = site.show("vm show app2")["spec"]
        self.assertEqual(
            (spec["vcpus"], spec["guaranteed_memory_mib"], spec["nics"][0]["network"]), (2, 96, "app-vlan30")
        )
        self.assertTrue(site.content(spec["disks"][0]["path"].removeprefix("disk:")) == Path("writer.raw").read_bytes())
