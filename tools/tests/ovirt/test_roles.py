"""Every route of the manual with every kind of role. `/v1` with the same token is the oracle."""

import functools
import json
import re
from collections import Counter

from harness import API, MIB, REPOSITORY, Case, with_kvm

# Every name and text of the objects below has this form, so a response shows which of them it reveals.
MARKER = re.compile("zz[a-z]+")
SCOPES = [
    "",
    "--data-center Default",
    "--cluster Default",
    "--vm zzvm",
    "--vm unrelated",
    "--storage one",
    "--template zztemplate",
]
V1_READS = """vms vms/zzvm vms/zzvm/snapshots hosts hosts/n3 disks storage templates templates/zztemplate/devices clusters
    data-centers networks users role-assignments custom-roles affinity-groups pools jobs quotas annotations
    projects instance-types events?from=oldest&follow=false"""
# A route, and a request to /v1 that needs the least of the rights that it does. Other routes need `admin` on the site.
V1_WRITES = [
    (r"POST vms/\*/(start|stop|shutdown|reboot|reset|suspend)", "POST vms/zzvm/reset", {}),
    (r"POST vms/\*/(migrate|cancelmigration)", "POST vms/zzvm/cancel-migration", {}),
    (r".*(ticket|connectionfile)", "GET vms/zzvm/screen", None),
    (r".*filesystems", "POST vms/zzvm/agent/thaw", None),
    (r"\w+ vms/\*/(\w*snapshot|backups|checkpoints).*", "POST vms/zzvm/snapshots", {}),
    (r"DELETE .*disksnapshots/\*", "POST vms/zzvm/snapshots", {}),
    (r"DELETE vms/\*", "DELETE vms/zzvm", {}),
    (r"PUT vms/\*|\w+ vms/\*/(tags|watchdogs|graphicsconsoles|numanodes|nics/\*/networkfilter).*", "PATCH vms/zzvm/metadata", {}),
    (
        r"POST vms(/\*/clone)?|\w+ (vms/\*/(nics|diskatt|cdroms|hostdevices|affinity)|affinitylabels/\*/vms).*",
        "PATCH vms/zzvm",
        {"spec": {"cdroms": []}},
    ),
    (r".*/allocatevm", "POST pools/zzpool/take", {}),
    (r"POST disks", "POST disks", {"name": "new", "bytes": MIB, "storage": "one"}),
    (r"(PUT|DELETE) .*disks/\*", "POST disks/zzdisk/resize", {"bytes": 9 * MIB}),
    (r"POST .*disks/\*/sparsify", "POST disks/zzdisk/sparsify", {}),
    (r"POST disks/\*/move", "POST disks/zzdisk/move", {"storage": "two"}),
    (r"DELETE templates/\*", "DELETE templates/zztemplate", {}),
    (r"POST datacenters/\*/storagedomains.*", "PATCH storage/one", {"phase": "active"}),
    (r".*", "PATCH annotations", {}),
]
# These change nothing for anyone, or fail before their first write because no preview is active.
WITHOUT_WRITE = r".*/(iscsilogin|commitnetconfig|refresh|extend|commitsnapshot|undosnapshot|nics/\*/activate)"
# These need an export domain or an iSCSI domain. test_disks.py checks the roles of exports.
WITHOUT_WRITE += r"|.*/(export|clear)|.*storagedomains/\*/(vms|templates)/.*|.*storageconnections.*"
# These need a file on the host that serves them. test_ova.py checks their role.
WITHOUT_WRITE += r"|.*/exporttopathonhost|POST external\w*imports"


def routes():
    table = (REPOSITORY / "docs/reference/ovirt-api.md").read_text().split("## Routes")[1]
    for paths, operations in re.findall(r"^\| (`.*?`) \|(.*?)\|", table, re.MULTILINE):
        for path in paths.replace("`", "").split():
            for name in operations.split():
                suffixes = {"GET": ["", "/*"], "POST": [""], "PUT": ["/*"], "DELETE": ["/*"]}.get(name, [f"/*/{name}"])
                yield from ((name if name.isupper() else "POST", path + suffix) for suffix in suffixes)


class Roles(Case):
    def resolve(self, pattern):
        """Fills in the id of the marked item of each collection, or else of its last item."""
        if "*" not in pattern:
            return pattern
        parent, _, rest = pattern.rpartition("/*")
        parent = self.resolve(parent)
        if parent not in self.ids:
            (items,) = self.site.json("GET", parent).values()
            marked = [it for it in items if re.fullmatch("zz[a-z]+|Default|one|n3", it.get("name", ""))]
            self.ids[parent] = (marked or items or [{"id": "0"}])[-1]["id"]
        return f"{parent}/{self.ids[parent]}{rest}"

    def create_objects(self):
        site, self.ids = self.site, {}
        vm = self.guest("zzvm", "--description zzdescription")
        self.blank("unrelated")
        disk, user = {"id": vm.disk_attachments_service().list()[0].id}, {"name": "zzuser"}
        new_disk = {"provisioned_size": MIB, "storage_domains": {"storage_domain": [{"name": "one"}]}}
        profile, agent = {"name": "ovirtmgmt"}, {"type": "ipmilan", "username": "zzlogin", "password": "zzpassword"}

        def add(pattern, **body):
            return site.json("POST", self.resolve(pattern), body)

        add("users", user_name="zzuser")
        add("groups", name="zzgroup")
        add("tags", name="zztag", description="zztagtext")
        add("vms/*/tags", name="zztag")
        add("networks", name="zznetwork", vlan={"id": 99}, comment="zzcomment")
        add("vms/*/nics", name="zznic", vnic_profile=profile)
        add("vms/*/nics/*/networkfilterparameters", name="IP", value="10.0.0.5")
        site.json("PUT", self.resolve("vms/*"), {"cpu": {"topology": {"sockets": 2, "cores": 1}}})
        add("vms/*/numanodes", index=0, cpu={"cores": {"core": [{"index": 0}]}})
        add("templates", name="zztemplate", vm={"name": "zzvm"})
        self.reach(vm, "down")
        self.assertEqual(site.request("PUT", "/v1/pools/zzpool", {"template": "zztemplate", "size": 1})[0], 200)
        free = {"id": add("disks", name="zzdisk", description="zzdisktext", **new_disk)["id"]}
        snapshot = {"id": add("vms/*/snapshots", description="zzsnapshot")["id"]}
        add("vms/*/backups", description="zzbackup", disks={"disk": [disk]})
        add("vms/*/backups/*/finalize")
        self.ids["imagetransfers"] = add("imagetransfers", disk=free, format="raw", direction="download")["id"]
        add("hosts/*/fenceagents", address="127.0.0.1", **agent)
        self.addCleanup(site.json, "DELETE", self.resolve("hosts/*/fenceagents/*"))
        add("networks/*/networklabels", id="red")
        add("bookmarks", name="saved", value="Vms:")
        add("datacenters/*/qoss", name="limit", type="cpu")
        profile_id = add("diskprofiles", name="slow", storage_domain={"name": "one"})["id"]
        self.ids["diskprofiles"] = self.ids[self.resolve("storagedomains/*/diskprofiles")] = profile_id
        self.ids["macpools"] = add("macpools", name="spare")["id"]
        nics = self.resolve("hosts/*/nics")
        self.ids[nics] = next(it["id"] for it in site.json("GET", nics)["host_nic"] if it["name"] == "br0")
        add("affinitylabels", name="zzlabel")
        self.addCleanup(site.json, "DELETE", self.resolve("affinitylabels/*"))
        add("clusters/*/affinitygroups", name="zzaffinity", positive=False)
        for owner in ["affinitylabels", "clusters/*/affinitygroups"]:
            add(f"{owner}/*/vms", name="zzvm")
            add(f"{owner}/*/hosts", name="n3")
        permission = {"user": user, "role": {"name": "ReadOnlyAdmin"}}
        of_profile = {"group": {"name": "zzgroup"}, "role": {"name": "VnicProfileUser"}}
        of_principal = {"cluster": {"name": "Default"}, "role": {"name": "ReadOnlyAdmin"}}
        for method, pattern in routes():
            if method == "POST" and pattern.endswith("permissions"):
                special = {"vnicprofiles": of_profile, "users": of_principal, "groups": of_principal}
                add(pattern, **special.get(pattern.split("/")[0], permission))
        for owner in ["hosts", "templates", "users", "groups"]:
            add(f"{owner}/*/tags", name="zztag")
        for kind in ["vm", "host"]:
            add(f"clusters/*/affinitygroups/*/{kind}labels", name="zzlabel")
        add("roles", name="zzrole", permits={"permit": [{"name": "migrate_vm"}]})
        add("instancetypes", name="zztype")
        add("users/*/sshpublickeys", content="ssh-ed25519 zzkey")
        add("users/*/options", name="theme", content="1")
        add("datacenters/*/quotas", name="zzquota")
        add("datacenters/*/quotas/*/quotaclusterlimits", vcpu_limit=1)
        add("datacenters/*/quotas/*/quotastoragelimits", limit=1)
        self.ids["jobs"] = add("jobs", description="zzjob")["id"]
        add("jobs/*/steps", description="zzstep")
        site.cli("device-mapping create spare --device n1,pci=0000:04:00.0")
        vm.start()
        self.reach(vm, "up")
        # It would use a whole CPU.
        site.cli("vm pause zzvm")
        self.reach(vm, "paused")
        add("vms/*/hostdevices", name="spare")
        # A valid body for each route. The first match applies.
        return [
            (r"DELETE .*", None),
            (r"PUT users/\*", {"last_name": "new"}),
            (r".*/sshpublickeys.*", {"content": "new"}),
            (r"POST users/\*/options", {"name": "new", "content": "1"}),
            (r"POST events", {"origin": "new", "custom_id": 1, "severity": "normal", "description": "new"}),
            (r"POST jobs(/\*/steps)?", {"description": "new"}),
            (r"POST vmpools", {"name": "new", "cluster": {"name": "Default"}, "template": {"name": "zztemplate"}}),
            (r"POST (roles|instancetypes|.*/quotas)", {"name": "new"}),
            (r".*/permits", {"name": "delete_vm"}),
            (r".*/(vm|host)labels", {"name": "zzlabel"}),
            (r"POST vnicprofiles/\*/permissions", of_profile),
            (r"POST (users|groups)/\*/permissions", of_principal),
            (r"PUT .*/(nics)/\*", {"linked": False}),
            (r"PUT .*/diskattachments/\*", {"active": False}),
            (r".*/watchdogs.*", {"action": "pause"}),
            (r".*/graphicsconsoles", {"protocol": "spice"}),
            (r".*/networkfilterparameters.*", {"name": "IP", "value": "10.0.0.6"}),
            (r"POST .*/numanodes", {"index": 1, "cpu": {"cores": {"core": [{"index": 1}]}}}),
            (r"PUT .*/numanodes/\*", {"numa_tune_mode": "strict"}),
            (r".*/cdroms.*", {"file": {"id": ""}}),
            (r"PUT hosts/\*", {"spm": {"priority": 1}}),
            (r"PUT .*", {"description": "new"}),
            (r"POST vms", {"name": "new", "cluster": {"name": "Default"}}),
            (r".*/clone", {"vm": {"name": "new"}}),
            (r".*/previewsnapshot", {"snapshot": snapshot}),
            (r".*/nics", {"name": "new", "vnic_profile": profile}),
            (r".*/diskattachments", {"disk": free}),
            (r".*/hostdevices", {"name": "spare"}),
            (r".*/snapshots", {"description": "new"}),
            (r".*/backups", {"disks": {"disk": [disk]}}),
            (r"POST templates", {"name": "new", "vm": {"name": "zzvm"}}),
            (r"POST disks", new_disk),
            (r".*/(copy|move)", {"storage_domain": {"name": "two"}}),
            (r"POST imagetransfers", {"disk": free, "format": "raw", "direction": "download"}),
            (r"POST hosts", {"name": "n3"}),
            (r".*/setupnetworks", {"modified_network_attachments": {"network_attachment": [{"network": profile}]}}),
            (r".*(iscsidiscover|discoveriscsi)", {"iscsi": {"address": "127.0.0.1"}}),
            (r"POST clusters/\*/upgrade", {"upgrade_action": "start"}),
            (r".*/networklabels", {"id": "red"}),
            (r".*/qoss", {"name": "new", "type": "cpu"}),
            (r"POST .*diskprofiles", {"name": "new", "storage_domain": {"name": "one"}}),
            (r"PUT diskprofiles/\*", {"name": "new"}),
            (r"POST macpools", {"name": "new"}),
            (r"POST bookmarks", {"name": "new", "value": "Vms:"}),
            (r".*/fence", {"fence_type": "status"}),
            (r".*/fenceagents", agent | {"address": "127.0.0.2"}),
            (r"POST storagedomains", {"name": "new", "storage": {"type": "posixfs", "path": f"{site.dir}/new"}}),
            (r".*/storagedomains", {"name": "one"}),
            (r"POST clusters/\*/networks", {"name": "zznetwork", "required": True}),
            (r".*networks", {"name": "new", "vlan": {"id": 98}}),
            (r".*vnicprofiles", {"name": "new", "network": {"name": "zznetwork"}}),
            (r".*/vms", {"name": "zzvm"}),
            (r".*/hosts", {"name": "n1"}),
            (r".*/affinitylabels", {"name": "zzlabel"}),
            (r"POST users", {"user_name": "new"}),
            (r".*permissions", permission),
            (r".*(tags|clusters|datacenters|groups|labels)", {"name": "new"}),
            (r".*", {}),
        ]

    def tokens(self):
        site = self.site
        self.assertEqual(site.request("POST", "/v1/custom-roles/power", {"permissions": ["vm.power"]})[0], 200)
        grants = [f"{role} {scope}".strip() for role in ["viewer", "operator", "admin"] for scope in SCOPES]
        for number, grant in enumerate([*grants, "power --vm zzvm", ""]):
            site.cli(f"user create role{number}")
            if grant:
                site.cli(f"role grant {grant} --user role{number}")
            yield grant or "no role", site.cli(f"user token role{number}")
        yield from ((f"{it} token", site.cli(f"token create --purpose {it}")) for it in ["viewer", "operator"])
        yield "wrong token", "wrong"

    @with_kvm
    def test_no_route_gives_more_than_v1(self):
        site, bodies, counts = self.site, self.create_objects(), Counter()
        requests = [(method, pattern, f"{API}/{self.resolve(pattern)}") for method, pattern in routes()]
        tokens = dict(self.tokens())
        first_seq = site.request("GET", "/v1/hosts?consistency=linearizable")[2]["quorate-applied-seq"]
        for role, token in tokens.items():
            responses = [site.request("GET", f"/v1/{path}", token=token) for path in V1_READS.split()]
            visible = {name for status, text, _ in responses if status == 200 for name in MARKER.findall(text)}

            @functools.cache
            def may(index, token=token):
                method, path = V1_WRITES[index][1].split()
                body = V1_WRITES[index][2]
                body = None if body is None else body | {"dry_run": True}
                return site.request(method, f"/v1/{path}", body, token)[0] not in (401, 403, 404)

            for method, pattern, path in requests:
                route = f"{method} {pattern}"
                with self.subTest(role=role, route=route):
                    if method == "GET":
                        status, text, _ = site.request(method, path, token=token)
                        self.assertIn(
                            status, [200] if role == "admin" and "/0" not in path else [200, 401, 403, 404], text
                        )
                        self.assertLessEqual(set(MARKER.findall(text)), visible - {"zzpassword"})
                        for url in re.findall("<transfer_url>https://[^/]*(.*)<", text):
                            self.assertTrue(role == "admin" or site.request("GET", url)[0] == 403)
                        counts["reads"] += 1
                    elif not may(next(index for index, it in enumerate(V1_WRITES) if re.fullmatch(it[0], route))):
                        body = next(body for known, body in bodies if re.fullmatch(known, route))
                        status, text, _ = site.request(method, path, body, token)
                        # A viewer finds every object, so the 403 also shows that the body is valid.
                        if not re.fullmatch(WITHOUT_WRITE, route):
                            self.assertIn(status, [403] if role == "viewer" else [400, 401, 403, 404], text)
                        counts["denied writes"] += 1
        stream = site.request("GET", f"/v1/events?follow=false&after_seq={first_seq}")[1]
        events = [json.loads(data) for data in re.findall("event: event\ndata: (.*)", stream)]
        written = [it for it in events if it["actor"].startswith(("user/", "token/"))]
        self.assertFalse(written, json.dumps(written, indent=1))
        print(f"{len(requests)} routes, {len(tokens)} roles: {dict(counts)}")
