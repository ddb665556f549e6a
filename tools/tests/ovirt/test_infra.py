"""Clusters, networks and hosts. What a request changes is read back with Quorate's CLI, or from the kernel."""

import json
import os
import re
from pathlib import Path

from harness import (
    API,
    ENGINE,
    PASSWORD,
    USER,
    Case,
    by_name,
    names,
    sh,
    until,
    with_kvm,
)
from ovirtsdk4 import types as t

PLAYBOOK = Path(__file__).resolve().with_name("infra.yml")


class Infrastructure(Case):
    def add(self, path, **body):
        """Returns the path of the new object, which is deleted after the test."""
        created = f"{path}/{self.site.json('POST', path, body)['id']}"
        self.addCleanup(self.site.request, "DELETE", f"{API}/{created}")
        return created

    def rejects(self, status, text, method, path, body=None):
        response = self.site.request(method, f"{API}/{path}", body)
        self.assertEqual(response[0], status, response[1])
        self.assertIn(text, response[1])

    def host(self, name):
        hosts = self.system.hosts_service()
        return hosts.host_service(by_name(hosts, name).id)

    def restart(self, name):
        self.site.processes[name].kill()
        self.site.processes[name].wait()
        self.site.heal()

    def cluster(self, name):
        return next(it for it in self.site.show("cluster list") if it["name"] == name)

    def test_the_sdk_reads_the_catalogs(self):
        system, host = self.system, self.host("n1")
        self.assertIn("rhel_9x64", names(system.operating_systems_service().list()))
        (value,) = system.options_service().option_service("ServerCPUList").get(version="4.4").values
        level = system.cluster_levels_service().level_service("4.3").get()
        self.assertEqual([it.split(":")[1] for it in value.value.split(";") if it], names(level.cpu_types))
        cluster = by_name(system.clusters_service(), "Default")
        self.assertEqual(names(self.connection.follow_link(cluster.cpu_profiles)), ["Default"])
        self.assertEqual(system.clusters_service().list(follow="gluster_volumes")[0].gluster_volumes, [])
        self.assertEqual(system.openstack_image_providers_service().list() + host.storage_service().list(), [])
        self.assertEqual(len(host.numa_nodes_service().list()), len(self.site.show("host show n1")["numa_nodes"]))
        self.assertIn(f": {host.get().cpu.name}\n", Path("/proc/cpuinfo").read_text())
        self.assertEqual(self.site.request("GET", "/ovirt-engine/services/health", Authorization=None)[0], 200)
        (followed,) = system.hosts_service().list(search="name=n1", follow="network_attachments,nics")
        self.assertIn(followed.network_attachments[0].host_nic.id, [it.id for it in followed.nics])
        self.assertEqual(system.hosts_service().list(search="name=n1name= or name=n2name= status=installfailed"), [])
        bookmark = self.add("bookmarks", name="up", value="Vms: status=up")
        self.assertEqual(self.site.json("PUT", bookmark, {"name": "running"})["value"], "Vms: status=up")
        self.rejects(409, "exists", "POST", "bookmarks", {"name": "running", "value": "Vms:"})

    def test_cluster_settings(self):
        site, custom = self.site, {"assignment_method": "custom", "custom_value": "1000"}
        stored = {"fencing_policy": {"skip_if_sd_active": {"enabled": True}}, "optional_reason": True}
        path = self.add("clusters", name="tuned", migration={"bandwidth": custom}, cpu={"type": "x86-64-v2"}, **stored)
        shown, read = self.cluster("tuned"), site.json("GET", path)
        self.assertEqual((shown["migration"]["mib_per_second"], shown["settings"]["cpu_model"]), (120, "x86-64-v2"))
        self.assertEqual((read["migration"]["bandwidth"], read["optional_reason"]), (custom, "true"))
        self.assertEqual(site.json("PUT", path, read), read)
        automatic = {"assignment_method": "auto"}
        read = site.json("PUT", path, {"migration": {"bandwidth": automatic}, "cpu": {"type": "AMD EPYC"}})
        self.assertEqual((read["migration"]["bandwidth"], read["cpu"]["type"]), (automatic, "AMD EPYC"))
        self.assertEqual(self.cluster("tuned")["migration"]["mib_per_second"], 100_000)
        site.json("POST", f"{path}/upgrade", {"upgrade_action": "start"})
        self.rejects(409, "is being upgraded", "POST", f"{path}/upgrade", {"upgrade_action": "start"})
        site.json("POST", f"{path}/upgrade", {"upgrade_action": "update_progress", "upgrade_percent_complete": "40"})
        self.assertEqual(site.json("GET", path)["upgrade_percent_complete"], "40")
        site.json("POST", f"{path}/upgrade", {"upgrade_action": "finish"})
        self.assertEqual(site.json("GET", path)["upgrade_in_progress"], "false")

    def test_a_mac_pool_gives_addresses_to_the_nics_of_its_clusters(self):
        def ranges(prefix):
            return {"range": [{"from": f"{prefix}:00:00:00:10", "to": f"{prefix}:00:00:00:1f"}]}

        def new_mac(name):
            return site.json("POST", f"{vm}/nics", {"name": name, "vnic_profile": {"name": "ovirtmgmt"}})["mac"][
                "address"
            ]

        site = self.site
        self.rejects(400, "no NIC can have", "POST", "macpools", {"name": "multicast", "ranges": ranges("57:6f")})
        pool = self.add("macpools", name="lab", ranges=ranges("56:6f"))
        cluster = self.add("clusters", name="pooled", mac_pool={"name": "lab"})
        vm = self.add("vms", name="pooled", cluster={"name": "pooled"})
        self.assertEqual(site.json("GET", cluster)["mac_pool"]["href"], f"{API}/{pool}")
        self.assertRegex(new_mac("nic1"), "56:6f:00:00:00:1.")
        site.json("PUT", pool, {"ranges": ranges("56:70")})
        self.assertRegex(new_mac("nic2"), "56:70:00:00:00:1.")
        self.rejects(409, "cluster pooled uses", "DELETE", pool)
        # The state counts, not the record.
        self.assertEqual(site.request("PUT", "/v1/mac-pools/pooled", {"ranges": []})[0], 200)
        self.assertEqual(site.json("GET", f"{cluster}?follow=mac_pool")["mac_pool"]["name"], "pooled")
        site.json("DELETE", pool)

    def test_a_network_without_the_usage_vm_takes_no_guests(self):
        site, networks = self.site, self.system.networks_service()
        network = networks.add(t.Network(name="Storage", vlan=t.Vlan(id=50), mtu=9000, usages=[]))
        path, service = f"networks/{network.id}", networks.network_service(network.id)
        self.addCleanup(service.remove)
        self.assertEqual((network.usages, network.mtu, service.vnic_profiles_service().list()), ([], 9000, []))
        self.assertNotIn("storage", [it["name"] for it in site.show("network list")])
        self.rejects(409, "not for VMs", "POST", f"{path}/vnicprofiles", {"name": "any"})
        self.rejects(409, "share their networks", "POST", "networks", {"name": "storage", "vlan": {"id": 51}})
        service.update(t.Network(usages=[t.NetworkUsage.VM]))
        self.assertEqual([site.show("network show storage")[it] for it in ["vlan", "mtu"]], [50, 9000])
        vm = self.add("vms", name="connected", cluster={"name": "Default"})
        nic = self.add(f"{vm}/nics", name="nic1", vnic_profile={"name": "Storage"})
        self.fails(409, "connected", service.update, t.Network(usages=[]))
        site.json("DELETE", nic)
        self.assertEqual(service.update(t.Network(usages=[])).vlan.id, 50)
        self.assertNotIn("storage", [it["name"] for it in site.show("network list")])

    def test_profiles_limit_mirror_and_isolate_their_nics(self):
        def policy():
            (nic,) = site.show("vm show limited")["spec"]["nics"]
            return [nic.get(it) or 0 for it in ["rate_in_kbps", "rate_out_kbps", "mirror"]]

        site, center = self.site, by_name(self.system.data_centers_service(), "Default").id
        qos = self.add(f"datacenters/{center}/qoss", name="slow", type="network", inbound_average=10)
        network = self.add("networks", name="dmz", vlan={"id": 60}, mtu=0, stp=False, port_isolation=True)
        profile = self.add(f"{network}/vnicprofiles", name="Slow", qos={"name": "slow"})
        options = site.show("network show dmz")["profile_options"]
        self.assertEqual([options[it]["isolated"] for it in ["default", "slow"]], [True, True])
        self.assertEqual(site.json("GET", network)["mtu"], "0")
        vm = self.add("vms", name="limited", cluster={"name": "Default"})
        nic = self.add(f"{vm}/nics", name="nic1", vnic_profile={"name": "Slow"})
        self.assertEqual(policy(), [10_000, 0, 0])
        site.json("PUT", qos, {"outbound_average": 2})
        site.json("PUT", profile, {"port_mirroring": True})
        self.assertEqual(policy(), [10_000, 2000, True])
        self.rejects(409, "has the QoS slow", "DELETE", qos)
        site.json("PUT", profile, {"qos": {}})
        self.assertEqual(policy(), [0, 0, True])
        site.json("PUT", nic, {"vnic_profile": {"name": "dmz"}})
        self.assertEqual(policy(), [0, 0, 0])
        label = self.add(f"{network}/networklabels", id="Red")
        self.assertEqual(site.json("GET", label)["id"], "Red")

    def test_a_host_that_has_joined_is_adopted(self):
        hosts, host = self.system.hosts_service(), self.host("n3")
        self.fails(400, "quorate join", hosts.add, t.Host(name="n9", address="10.0.0.9"))
        self.addCleanup(self.site.cli, f"host set {self.site.show('host show n3')['id']} --rename n3")
        added = hosts.add(t.Host(name="kvm3", address="10.0.0.3", root_password="unused", description="Rack 3"))
        self.assertEqual((added.id, added.description), (host.get().id, "Rack 3"))
        self.assertEqual(self.site.show("host show kvm3")["address"].split(":")[0], "10.0.0.3")
        self.fails(409, "kvm3 has this address", hosts.add, t.Host(name="other", address="10.0.0.3"))

    def test_a_disk_profile_limits_its_disks(self):
        site, center = self.site, by_name(self.system.data_centers_service(), "Default").id
        qos = self.add(f"datacenters/{center}/qoss", name="bronze", type="storage", max_iops=300, max_throughput=2)
        profile = self.add("diskprofiles", name="bronze", storage_domain={"name": "one"}, qos={"name": "bronze"})
        vm = self.add("vms", name="limited", cluster={"name": "Default"})
        disk = {"provisioned_size": 1 << 20, "storage_domain": {"name": "two"}, "disk_profile": {"name": "bronze"}}
        self.rejects(400, "another storage domain", "POST", "disks", disk)
        disk["storage_domain"] = {"name": "one"}
        disk = f"disks/{site.json('POST', f'{vm}/diskattachments', {'disk': disk})['id']}"
        self.assertEqual(site.json("GET", disk)["disk_profile"]["href"], f"{API}/{profile}")
        limit = site.show("vm show limited")["spec"]["disks"][0]["rate_limit"]
        self.assertEqual((limit["iops"], limit["bytes_per_second"]), (300, 2 << 20))
        self.rejects(400, "share one limit", "PUT", qos, {"max_read_iops": 5})
        self.rejects(409, "has the QoS bronze", "DELETE", qos)
        self.rejects(409, "detach it first", "PUT", qos, {"max_iops": 5})
        self.rejects(409, "detach it first", "PUT", profile, {"qos": {}})
        self.rejects(409, "detach it first", "PUT", disk, {"disk_profile": {"name": "one"}})
        self.rejects(409, "detach it first", "DELETE", profile)

    def test_a_fence_agent_keeps_its_password_only_at_its_address(self):
        site, agents = self.site, f"hosts/{self.host('n1').get().id}/fenceagents"
        agent = self.add(agents, type="ipmilan", address="127.0.0.1", username="admin", password="secret")
        site.json("PUT", agent, {"options": {"option": [{"name": "lanplus", "value": "1"}]}, "order": 2})
        (device,) = site.show("host show n1")["fence_devices"]
        options = {"ip": "127.0.0.1", "lanplus": "1", "username": "admin"}
        self.assertEqual((device["options"], device["secrets"], device["order"]), (options, ["password"], 2))
        self.rejects(400, "send it too", "PUT", agent, {"address": "127.0.0.2"})
        moved = {"options": options | {"ip": "127.0.0.2"}}
        self.assertEqual(site.request("PATCH", f"/v1/hosts/n1/fence-devices/{device['name']}", moved)[0], 400)
        self.assertEqual(site.json("PUT", agent, {"address": "127.0.0.2", "password": "new"})["address"], "127.0.0.2")

    def test_networks_on_the_nics_of_a_host(self):
        def attached():
            return {
                follow(it.network).name: follow(it.host_nic).name for it in host.network_attachments_service().list()
            }

        def attach(network, nic):
            attachment = t.NetworkAttachment(network=t.Network(name=network), host_nic=t.HostNic(name=nic))
            host.setup_networks(modified_network_attachments=[attachment])

        site, host, follow = self.site, self.host("n3"), self.connection.follow_link
        sh("""ip -n n3 link add eth1 up type veth peer eth2; ip -n n3 link add eth3 up type veth peer eth4
            ip -n n3 link set eth4 up; ip -n n3 address add 10.9.0.3/24 dev eth3""")
        self.addCleanup(sh, "ip -n n3 link delete eth1; ip -n n3 link delete eth3")
        # A host reports its NICs when it starts.
        self.restart("n3")
        nics = host.nics_service()
        until("n3 has reported the NICs", lambda: "eth3" in names(nics.list()))
        self.assertEqual(str(by_name(nics, "eth1").status), "down")
        sh("ip -n n3 link set eth2 up")
        self.assertEqual(str(by_name(nics, "eth1").status), "up")

        self.add("networks", name="lab")
        self.assertNotIn("lab", attached())
        self.assertIsNotNone(site.show("network show lab")["uplink"], "it is on the hosts' own segment")
        attach("lab", "eth1")
        self.assertEqual(site.show("network show lab")["host_uplinks"], {"n3": "eth1"})
        self.assertEqual([attached()[it] for it in ["lab", "ovirtmgmt"]], ["eth1", "br0"])
        on_nic = nics.nic_service(by_name(nics, "eth1").id).network_attachments_service().list()
        host.setup_networks(removed_network_attachments=list(on_nic))
        self.assertNotIn("lab", attached())
        management = t.NetworkAttachment(network=t.Network(name="ovirtmgmt"))
        self.fails(400, "cluster address", host.setup_networks, removed_network_attachments=[management])
        bond = t.HostNic(name="bond0", bonding=t.Bonding(slaves=[t.HostNic(name="eth1")]))
        ip = t.IpAddressAssignment(t.BootProtocol.STATIC, t.Ip(address="10.8.0.3", netmask="255.255.255.0"))
        self.add("networks", name="tagged", vlan={"id": 8})
        tagged = t.NetworkAttachment(network=t.Network(name="tagged"), host_nic=bond, ip_address_assignments=[ip])
        # An invalid configuration would be a 400. These hosts cannot run a trial.
        self.fails(409, "systemd", host.setup_networks, modified_bonds=[bond], modified_network_attachments=[tagged])

        self.add("networks", name="moving", usages={})
        networks = self.system.clusters_service().cluster_service(host.get().cluster.id).networks_service()
        moving = networks.add(t.Network(name="moving", required=False, usages=[t.NetworkUsage.MIGRATION]))
        self.assertEqual(json.loads(site.request("GET", "/v1/network-roles")[1])["items"], [])
        attach("moving", "eth3")
        (role,) = json.loads(site.request("GET", "/v1/network-roles")[1])["items"]
        self.assertEqual((role["role"], role["subnet"]), ("migration", "10.9.0.0/24"))
        self.assertNotIn(t.NetworkUsage.MIGRATION, by_name(networks, "ovirtmgmt").usages)
        networks.network_service(moving.id).update(t.Network(usages=[]))
        self.assertEqual(json.loads(site.request("GET", "/v1/network-roles")[1])["items"], [])
        self.assertIn(t.NetworkUsage.MIGRATION, by_name(networks, "ovirtmgmt").usages)

    def test_the_status_of_a_host_shows_the_result_of_its_upgrade(self):
        def upgrade():
            host.upgrade(reboot=False)
            return until("the upgrade has ended", lambda: (it := host.get()).status != t.HostStatus.INSTALLING and it)

        host, hosts = self.host("n3"), self.system.hosts_service()
        with open("n3/hostd.toml", "a") as settings:
            settings.write(f"\n[upgrade]\ncommand = 'test -e {self.site.dir}/package'\n")
        self.restart("n3")
        self.assertEqual(hosts.list(search="update_available=true"), [])
        host.upgrade_check()
        self.assertEqual(names(hosts.list(search="update_available=true")), ["n3"])
        failed = upgrade()
        self.assertEqual((str(failed.status), failed.update_available), ("install_failed", True))
        host.activate()
        self.assertEqual(str(host.get().status), "up")
        Path("package").touch()
        done = upgrade()
        self.assertEqual((str(done.status), done.update_available), ("up", False))

    @with_kvm
    def test_the_cpu_usage_of_a_vm_is_the_sum_over_its_vcpus(self):
        def last_span():
            page = json.loads(self.site.request("GET", f"/v1/hosts/{host}/samples")[1])
            return [it for it in page["samples"] if vm_id in it["vms"]][-2:]

        def measure():
            span = last_span()
            values = {it.name: it.values[0].datum for it in vm.statistics_service().list()}
            return len(span) == 2 and span == last_span() and (span, values)

        vm = self.guest("two-vcpus", "--vcpus 2")
        vm.start()
        self.reach(vm, "up")
        vm_id, host = vm.get().id, self.connection.follow_link(vm.get().host).name
        (before, after), values = until("the host has two samples", measure)
        used = [it["vms"][vm_id]["user_ms"] + it["vms"][vm_id]["system_ms"] for it in (before, after)]
        percent = 100 * (used[1] - used[0]) / (after["uptime_ms"] - before["uptime_ms"])
        self.assertAlmostEqual(values["cpu.current.total"] / percent, 1, delta=0.2)

    def test_ansible_builds_the_infrastructure_once(self):
        login = {"url": f"https://{ENGINE}{API}", "username": USER, "password": PASSWORD}
        environment = os.environ | {f"OVIRT_{name.upper()}": value for name, value in login.items()}
        environment |= {"OVIRT_CAFILE": f"{self.site.dir}/ca.pem", "HOME": str(self.site.dir), "LC_ALL": "C.UTF-8"}
        for changed in [6, 0]:
            output = sh(f"ansible-playbook {PLAYBOOK} </dev/null", env=environment)
            self.assertIn(f"changed={changed} ", re.search("ok=.*", output)[0])
        self.assertTrue(self.cluster("production")["scheduling"]["ha_reservation"])
        for line in ["network delete frontend", "cluster delete production", "data-center delete west"]:
            self.site.cli(line)
