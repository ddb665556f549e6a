"""Passwords, DNS, sysprep and Ignition, as mtools, xorriso and OpenSSL read them from the disks of running guests."""

import json
import subprocess
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

from harness import API, Case, sh, until, with_kvm
from ovirtsdk4 import types as t
from test_updates import ssh_key

SECRET = "hunter2 <&]]> ü:R"
MASK = "******"
UNATTEND = "<unattend><a><![CDATA[$AdminPassword$]]></a><b>$ComputerName$ $JoinDomain$</b></unattend>"


class Initialization(Case):
    def spec(self, name: str) -> Any:
        return self.site.show(f"vm show {name}")["spec"]

    def image(self, vm: Any, name: str = "seed.img") -> Path:
        """The file on the host that runs the guest."""
        self.reach(vm, "up")
        current = vm.get()
        return Path(self.connection.follow_link(current.host).name, "run/vm", current.id, name)

    def document(self, vm: Any, name: str) -> Any:
        return json.loads(sh(f"mtype -i {self.image(vm)} ::{name}").removeprefix("#cloud-config"))

    def unattend(self, vm: Any) -> ElementTree.Element:
        sh(f"xorriso -osirrox on -indev {self.image(vm, 'unattend.iso')} -extract /Unattend.xml unattend.xml")
        return ElementTree.parse("unattend.xml").getroot()

    def assert_hash(self, hashed: str, password: str) -> None:
        command = ["openssl", "passwd", "-6", "-salt", hashed.split("$")[2], "-stdin"]
        self.assertEqual(subprocess.check_output(command, input=password.encode()).decode().strip(), hashed)

    def stop(self, name: str) -> None:
        self.site.cli(f"vm stop {name} --power-off --wait")

    def test_a_password_is_in_no_response_and_no_file(self) -> None:
        site, vm = self.site, self.guest("sealed")
        shown = vm.update(t.Vm(initialization=t.Initialization(user_name="root", root_password=SECRET))).initialization
        self.assertEqual((shown.root_password, self.spec("sealed")["password"]), (MASK, MASK))
        self.fails(400, "password", vm.update, t.Vm(initialization=t.Initialization(root_password="hunter2\nroot:x")))
        site.cli("vm export sealed sealed.ova")
        self.assertNotIn(MASK.encode(), Path("sealed.ova").read_bytes())
        events = site.request("GET", "/v1/events?follow=false&after_seq=0")[1]
        self.assertIn(f'"password":"{MASK}"', events)
        self.assertNotIn("hunter2", events + site.request("GET", f"{API}/events")[1])
        self.assertEqual(sh("grep -rlF -D skip hunter2 n1 n2 n3 one sealed.ova || true"), "")
        copy = {"name": "unsealed", "spec": {"kernel": "/vmlinuz", "password": MASK}}
        status, text, _ = site.request("POST", "/v1/vms", copy)
        self.assertEqual((status, "placeholder" in text), (400, True))

    def test_the_stored_request_hash_does_not_depend_on_the_password(self) -> None:
        self.blank("guessed")
        for password, vcpus, expected in [("first", 2, 200), ("second", 2, 200), ("first", 3, 409)]:
            body = {"spec": {"password": password, "vcpus": vcpus}}
            status, text, _ = self.site.request("PATCH", "/v1/vms/guessed", body, Idempotency_Key="guessed")
            self.assertEqual(status, expected, text)

    @with_kvm
    def test_the_password_survives_edits_migration_suspend_and_cloning(self) -> None:
        site = self.site
        Path("secret").write_text(f"{SECRET}\n")
        vm = self.guest("moving", "--user ann --password-file secret")
        vm.update(t.Vm(initialization=vm.get().initialization))
        site.cli("vm set moving --hostname moved")
        site.cli("vm clone moving moving2")
        self.addCleanup(self.stop, "moving2")
        vm.start()
        self.assert_hash(self.document(vm, "vendor-data")["users"][0]["hashed_passwd"], SECRET)
        before = self.image(vm)
        content = before.read_bytes()
        self.assertNotIn(b"hunter2", content)
        site.cli("vm set moving --password-file password")
        self.assertEqual(json.loads(site.request("GET", "/v1/vms/moving")[1])["item"]["pending_changes"], ["password"])
        vm.migrate()
        until("the guest has moved", lambda: self.image(vm) != before)
        self.assertTrue(self.image(vm).read_bytes() == content)
        vm.suspend()
        self.reach(vm, "suspended")
        vm.start()
        self.assertTrue(self.image(vm).read_bytes() == content)
        clone = self.vms.vm_service(self.vms.list(search="name=moving2")[0].id)
        clone.start()
        self.assert_hash(self.document(clone, "vendor-data")["users"][0]["hashed_passwd"], SECRET)

    @with_kvm
    def test_start_with_cloud_init_and_without(self) -> None:
        vm = self.guest("once", "--nic id=lan,bridge=br0")
        ip = t.Ip(version=t.IpVersion.V4, address="192.168.0.100", netmask="255.255.255.0", gateway="192.168.0.1")
        nic = t.NicConfiguration(
            name="eth0", on_boot=True, boot_protocol=t.BootProtocol.STATIC, ip=ip, ipv6_boot_protocol=t.BootProtocol.DHCP
        )
        settings = t.Initialization(
            user_name="root", root_password=SECRET, nic_configurations=[nic], dns_search="a.example b.example"
        )
        vm.start(use_cloud_init=True, volatile=True, vm=t.Vm(initialization=settings))
        self.assert_hash(self.document(vm, "vendor-data")["password"], SECRET)
        found = self.document(vm, "network-config")["ethernets"]["nic0"]
        self.assertEqual(
            (found["addresses"], found["dhcp6"], found["nameservers"], "dhcp4" in found),
            (["192.168.0.100/24"], True, {"search": ["a.example", "b.example"]}, False),
        )
        self.stop("once")
        self.assertEqual({"password", "dns_search"} & set(self.spec("once")), set())
        vm.update(t.Vm(initialization=settings))
        vm.start(use_cloud_init=False)
        self.assertNotIn("CIDATA", self.image(vm, "config.json").read_text())
        self.assertEqual(self.spec("once")["password"], MASK)

    def test_dns_needs_no_nic_configuration(self) -> None:
        vm = self.blank("resolver", initialization=t.Initialization(dns_servers="10.0.0.254", dns_search="a.example"))
        for name in ["nic1", "nic2"]:
            self.site.json("POST", f"vms/{vm.get().id}/nics", {"name": name, "vnic_profile": {"name": "ovirtmgmt"}})
        for shown in [vm.get(), vm.update(t.Vm(initialization=t.Initialization(nic_configurations=[])))]:
            settings = shown.initialization
            self.assertEqual((settings.dns_servers, settings.dns_search), ("10.0.0.254", "a.example"))
            self.assertEqual([(it.name, str(it.boot_protocol)) for it in settings.nic_configurations], [("eth0", "dhcp")])

    def test_nic_configurations_are_returned(self) -> None:
        path = f"vms/{self.blank('addressed').get().id}"
        ip = {"address": "10.0.0.9", "netmask": "255.255.255.0", "gateway": "10.0.0.1"}
        first = {"name": "eth0", "on_boot": "true", "boot_protocol": "static", "ip": ip}
        for number, protocol in enumerate(["autoconf", "dhcp", "poly_dhcp_autoconf", "none"]):
            nics = {"nic_configuration": [first | {"ipv6_boot_protocol": protocol}]}
            shown = self.site.json("PUT", path, {"initialization": {"nic_configurations": nics}})["initialization"]
            self.assertEqual(shown["nic_configurations"], nics)
            if number == 0:
                self.site.json("POST", f"{path}/nics", {"name": "nic1", "vnic_profile": {"name": "ovirtmgmt"}})
                self.assertEqual(self.site.json("GET", path)["initialization"]["nic_configurations"], nics)
        down = {"nic_configurations": {"nic_configuration": [first | {"on_boot": "false"}]}}
        self.assertIn("on_boot", self.site.request("PUT", f"{API}/{path}", {"initialization": down})[1])

    def test_the_windows_elements_are_returned_and_cleared(self) -> None:
        given = {"host_name": "win.example.com", "domain": "example.com", "org_name": "R&D", "ui_language": "ko-KR"}
        for os_type, secrets in [("windows_2022", ["root_password", "windows_license_key"]), ("rhel_9x64", [])]:
            body = {"name": os_type, "cluster": {"name": "Default"}, "os": {"type": os_type}}
            vm = self.site.json("POST", "vms", body | {"initialization": given | dict.fromkeys(secrets, SECRET)})
            expected = given | dict.fromkeys(secrets, MASK)
            self.assertEqual({name: value for name, value in vm["initialization"].items() if value}, expected)
            spec = self.spec(os_type)
            self.assertEqual(("sysprep" in spec, spec["first_boot"] is None), (bool(secrets), bool(secrets)))
            self.site.json("PUT", f"vms/{vm['id']}", {"initialization": vm["initialization"]})
            self.assertEqual(self.spec(os_type), spec)
            self.site.request("PUT", f"{API}/vms/{vm['id']}", "<vm><initialization/></vm>")
            self.assertNotIn("initialization", self.site.json("GET", f"vms/{vm['id']}"))

    @with_kvm
    def test_sysprep(self) -> None:
        vm = self.guest("win1")
        settings = t.Initialization(root_password=SECRET, windows_license_key="KEY", timezone="Korea Standard Time")
        domain = t.Domain(name="example.com", user=t.User(user_name="joiner", password="join"))
        vm.start(use_sysprep=True, vm=t.Vm(initialization=settings, domain=domain))
        root = self.unattend(vm)
        for path, expected in [
            ("ComputerName", "win1"),
            ("ProductKey", "KEY"),
            ("TimeZone", "Korea Standard Time"),
            ("AdministratorPassword/{*}Value", SECRET),
            ("Credentials/{*}Password", "join"),
        ]:
            self.assertEqual(root.findtext(f".//{{*}}{path}"), expected)
        self.stop("win1")
        unused = t.Initialization(root_password=SECRET, custom_script="<unattend/>")
        self.fails(400, "$AdminPassword$", vm.start, use_sysprep=True, vm=t.Vm(initialization=unused))
        settings = t.Initialization(root_password=SECRET, custom_script=UNATTEND, domain="example.com")
        vm.start(use_sysprep=True, vm=t.Vm(os=t.OperatingSystem(type="windows_7x64"), initialization=settings))
        self.assertEqual([element.text for element in self.unattend(vm)], [SECRET, "win1 example.com"])

    @with_kvm
    def test_ignition(self) -> None:
        vm, script = self.guest("coreos"), '{"ignition": {"version": "3.2.0"}}'
        settings = t.Initialization(custom_script=script, authorized_ssh_keys=ssh_key("a"), root_password=SECRET)
        self.assertEqual(vm.update(t.Vm(initialization=settings)).initialization.custom_script, script)
        self.fails(400, "Ignition", vm.update, t.Vm(initialization=t.Initialization(dns_servers="10.0.0.254")))
        vm.start(use_ignition=True)
        self.assertEqual(sh(f"blkid -p -s LABEL -o value {self.image(vm)}"), "config-2")
        [user] = self.document(vm, "openstack/latest/user_data")["passwd"]["users"]
        self.assertEqual((user["name"], user["sshAuthorizedKeys"]), ("core", [ssh_key("a")]))
        self.assert_hash(user["passwordHash"], SECRET)

    def test_start_rejects_what_it_cannot_do(self) -> None:
        vm = self.blank("plain")
        self.fails(409, "only one of", vm.start, use_cloud_init=True, use_sysprep=True)
        self.fails(400, "for one run", vm.start, vm=t.Vm(os=t.OperatingSystem(cmdline="quiet")))
        boot = t.Vm(os=t.OperatingSystem(boot=t.Boot(devices=[t.BootDevice.CDROM])))
        self.fails(400, "`volatile`", vm.start, volatile=True, vm=boot)
