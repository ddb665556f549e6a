"""OVA files on a host."""

import json
import os
import random
import tarfile
from pathlib import Path

import ovirtsdk4 as sdk
from harness import API, ENGINE, MIB, PASSWORD, USER, Case, by_name, names, sh
from ovirtsdk4 import types as t


class Ova(Case):
    def allow(self, directory):
        site, config = self.site, Path(f"{self.site.used}/hostd.toml")
        config.write_text(config.read_text().replace("allowed_paths = [", f"allowed_paths = ['{directory}', "))
        site.processes[site.used].kill()
        site.processes[site.used].wait()
        site.heal()

    def disk_in(self, ova):
        with tarfile.open(ova) as archive:
            (member,) = [name for name in archive.getnames() if name.endswith(".vmdk")]
            Path("member.vmdk").write_bytes(archive.extractfile(member).read())
        sh("qemu-img convert -f vmdk -O raw member.vmdk member.raw")
        return Path("member.raw").read_bytes()

    def disk_of(self, service):
        (attachment,) = service.disk_attachments_service().list()
        return self.site.content(attachment.disk.id)

    def test_export_and_import(self):
        site, templates = self.site, self.system.templates_service()
        files, outside = site.dir / "ova", site.dir / "ova-outside"
        sh(f"mkdir {files} {outside}; ln -s {outside} {files}/escape; ln -s {outside}/new {files}/dangling.ova")
        self.allow(files)
        content, host = random.randbytes(MIB) + bytes(3 * MIB), t.Host(name=site.used)
        Path("packed.raw").write_bytes(content)
        site.cli("vm create packed --image packed.raw --storage one --firmware bios --nic id=lan,network=ovirtmgmt")
        site.cli("cluster create unpacking")
        vm = self.vms.vm_service(by_name(self.vms, "packed").id)

        def export(service=vm, **elements):
            service.export_to_path_on_host(**({"host": host, "directory": str(files)} | elements))

        def source(path, cluster="Default"):
            place = {"cluster": t.Cluster(name=cluster), "storage_domain": t.StorageDomain(name="two"), "host": host}
            return place | {"url": f"ova://{path}"}

        def import_vm(path, name="rejected", cluster="Default", **elements):
            elements = source(path, cluster) | {"provider": t.ExternalVmProviderType.KVM, "sparse": True} | elements
            return self.system.external_vm_imports_service().add(t.ExternalVmImport(name=name, **elements))

        export()
        ova = files / "packed.ova"
        self.assertTrue(self.disk_in(ova) == content)
        self.assertEqual(ova.stat().st_mode & 0o777, 0o600)
        copy = self.vms.vm_service(import_vm(ova, "unpacked", "unpacking", drivers_iso=t.File(id="win.iso")).vm.id)
        self.assertTrue(self.disk_of(copy) == content)
        self.assertEqual(site.show("vm show unpacked")["cluster_name"], "unpacking")
        self.assertNotEqual(*[it.nics_service().list()[0].mac.address for it in [vm, copy]])

        request = t.ExternalTemplateImport(template=t.Template(name="unpacked"), clone=True, **source(ova))
        template = templates.template_service(self.system.external_template_imports_service().add(request).template.id)
        export(template, filename="template.ova")
        self.assertTrue(self.disk_in(files / "template.ova") == content)
        self.fails(409, "exists", self.system.external_template_imports_service().add, request)

        auth = {"url": f"https://{ENGINE}{API}", "username": USER, "password": PASSWORD, "ca_file": "ca.pem"}
        played = {"host": site.used, "directory": str(files), "filename": "played.ova"}
        kvm = {"name": "packed", "url": f"ova://{files}/played.ova", "storage_domain": "one"}
        steps = [
            {"name": "packed", "state": "exported", "export_ova": played},
            {"name": "replayed", "cluster": "Default", "kvm": kvm, "timeout": 30, "poll_interval": 1},
        ]
        steps = [{"ovirt.ovirt.ovirt_vm": it | {"auth": auth}} for it in steps]
        Path("ova.yml").write_text(json.dumps([{"hosts": "localhost", "gather_facts": False, "tasks": steps}]))
        environment = os.environ | {"HOME": str(site.dir), "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "1"}
        self.assertIn("changed=2 ", sh("ansible-playbook ova.yml </dev/null", env=environment))

        archive = ova.read_bytes()
        (files / "cut.ova").write_bytes(archive[: len(archive) // 2])
        sh(f"cp {ova} {outside}; tar -xf {ova} -C {files} vm.ovf")
        before = sorted(os.listdir(files)), names(self.vms.list()), names(self.disks.list())
        for code, text, elements in [
            (409, "already exists", {}),
            (409, "already exists", {"filename": "dangling.ova"}),
            (400, "allowed_paths", {"directory": str(outside)}),
            (400, "allowed_paths", {"directory": f"{files}/escape"}),
            (400, "allowed_paths", {"directory": f"{files}/../ova-outside"}),
            (400, "not a file name", {"filename": "escape/new.ova"}),
            (400, "cannot open", {"directory": f"{files}/missing"}),
            (409, "send the request to n3", {"host": t.Host(name="n3")}),
        ]:
            self.fails(code, text, export, **elements)
        self.fails(409, "already exists", export, template, filename="packed.ova")
        self.fails(400, "allowed_paths", import_vm, files / "escape/packed.ova")
        self.fails(400, "not a regular file", import_vm, files)
        self.fails(409, f"{files}/cut.ova: the archive is truncated", import_vm, files / "cut.ova")
        self.fails(409, "not a tar archive", import_vm, files / "vm.ovf")
        self.fails(409, "exists", import_vm, ova, "packed")
        self.fails(400, "ova:///PATH", import_vm, ova, url="qemu:///system")

        site.cli("user create packer")
        site.cli("role grant viewer --user packer")
        site.cli("role grant admin --vm packed --user packer")
        with sdk.Connection(url=auth["url"], token=site.cli("user token packer"), ca_file="ca.pem") as connection:
            owned = connection.system_service().vms_service().vm_service(vm.get().id)
            self.fails(403, "", export, owned, filename="denied.ova")
        self.assertEqual((sorted(os.listdir(files)), names(self.vms.list()), names(self.disks.list())), before)
        self.assertEqual(os.listdir(outside), ["packed.ova"])
        self.assertTrue(ova.read_bytes() == archive)
        # Neither a staging directory nor a temporary VM is left.
        self.assertEqual([name for name in before[0] + before[1] if name.startswith((".", "ova-"))], [])
        template.remove()
        site.cli("vm delete packed unpacked replayed")
        site.cli("cluster delete unpacking")
