"""The importer copies from the real daemon of ovirt-imageio, which reads a qcow2 file and its bitmaps through qemu-nbd.

The first site serves the VM's definition. Its backups and transfers are replaced, as an engine would arrange them.
"""

import itertools
import json
import random
import re
import subprocess
import uuid
from pathlib import Path
from xml.etree import ElementTree

from harness import MIB, sh, succeeds, until
from import_harness import LAN_ADDRESS, ImportCase

SIZE = 256 * MIB
CONFIGURATION = """[daemon]
run_dir = {dir}
drop_privileges = false
systemd_enable = false
[tls]
key_file = {dir}/../lan.key
cert_file = {dir}/../lan.pem
[remote]
host = {address}
[local]
enable = false
[control]
socket = {dir}/control
[profile]
filename = {dir}/profile
[handler_logfile]
args = ("{dir}/log",)
"""


class Imageio(ImportCase):
    def start_daemon(self):
        directory = self.site.dir / "imageio"
        (directory / "conf.d").mkdir(parents=True)
        (directory / "conf.d/test.conf").write_text(CONFIGURATION.format(dir=directory, address=LAN_ADDRESS))
        daemon = subprocess.Popen(["ovirt-imageio", "-c", directory])
        self.addCleanup(lambda: (daemon.terminate(), daemon.wait()))
        until("imageio listens", (directory / "control").exists)
        self.checkpoints, self.backups, self.transfers = [], {}, {}

    def begin_backup(self, request):
        body, checkpoint = ElementTree.fromstring(request.body), str(uuid.uuid4())
        sh(f"qemu-img bitmap --add disk.qcow2 {checkpoint}")
        self.checkpoints.append(checkpoint)
        # As oVirt 4.4 does, ignore the client's id.
        backup, since = str(uuid.uuid4()), body.findtext("from_checkpoint_id")
        self.backups[backup] = {"phase": "ready", "to": checkpoint, "from": since, "text": body.findtext("description")}
        return 201, f'<backup id="{backup}"/>'

    def end_transfer(self, transfer):
        sh(f"ovirt-imageioctl del-ticket -c imageio {transfer}")
        self.transfers[transfer].terminate()
        self.transfers.pop(transfer).wait()

    def begin_transfer(self, request):
        backup, transfer = ElementTree.fromstring(request.body).find("backup").get("id"), str(uuid.uuid4())
        since, socket = self.backups[backup]["from"], self.site.dir / "imageio/nbd"
        options = ["--read-only", "--persistent", "--shared=8", "--allocation-depth", f"--socket={socket}"]
        server = subprocess.Popen(["qemu-nbd", *options, *([f"--bitmap={since}"] if since else []), "disk.qcow2"])
        until("qemu-nbd listens", socket.exists)
        ticket = {"uuid": transfer, "size": SIZE, "url": f"nbd:unix:{socket}", "timeout": 600, "ops": ["read"]}
        Path("ticket.json").write_text(json.dumps(ticket | {"dirty": bool(since), "sparse": True}))
        until("imageio has the ticket", lambda: succeeds(lambda: sh("ovirt-imageioctl add-ticket -c imageio ticket.json")))
        self.transfers[transfer] = server
        return 201, f'<image_transfer id="{transfer}"/>'

    def intercept(self, request):
        match request.command, re.sub(r"^vms/[^/]*/", "", request.route).split("/"):
            case "POST", ["backups"]:
                return self.begin_backup(request)
            case "GET", ["backups"]:
                listed = [f'<backup id="{k}"><description>{v["text"]}</description></backup>' for k, v in self.backups.items()]
                return 200, f"<backups>{''.join(listed)}</backups>"
            case "GET", ["backups", backup]:
                phase, to = self.backups[backup]["phase"], self.backups[backup]["to"]
                return 200, f"<backup><phase>{phase}</phase><to_checkpoint_id>{to}</to_checkpoint_id></backup>"
            case "GET", ["backups", backup, "disks"]:
                mode = "incremental" if self.backups[backup]["from"] else "full"
                return 200, f'<disks><disk id="{self.disk}"><backup_mode>{mode}</backup_mode></disk></disks>'
            case "POST", ["backups", backup, "finalize"]:
                self.backups[backup]["phase"] = "succeeded"
            case "GET", ["checkpoints"]:
                listed = [f'<checkpoint id="{it}"/>' for it in self.checkpoints]
                return 200, f"<checkpoints>{''.join(listed)}</checkpoints>"
            case "POST", ["imagetransfers"]:
                return self.begin_transfer(request)
            case "GET", ["imagetransfers", transfer] if transfer in self.transfers:
                url = f"<transfer_url>https://{LAN_ADDRESS}:54322/images/{transfer}</transfer_url>"
                return 200, f"<image_transfer><phase>transferring</phase>{url}</image_transfer>"
            case "POST", ["imagetransfers", transfer, "finalize"]:
                self.end_transfer(transfer)
            case _:
                return None
        return 200, "<action/>"

    def test_a_full_copy_and_its_changes_equal_the_file(self):
        self.source_vm("daemon", start=False)
        self.plan_and_apply()
        [self.disk], rng = self.disks_of("daemon"), random.Random(1)
        sh(f"qemu-img create -f qcow2 disk.qcow2 {SIZE}; qemu-io -c 'write -P 9 100M 40M' disk.qcow2")
        self.start_daemon()
        self.engine.intercept, writes = self.intercept, itertools.count()
        # An engine ends a download by itself when it is idle or complete.
        self.relay.on_write = lambda: self.transfers and next(writes) == 4 and self.end_transfer(*self.transfers)
        for number, step in enumerate(["sync", "sync", "sync --verify-all", "cutover"]):
            for _ in range(12):
                command = rng.choice([f"write -P {rng.randrange(1, 256)}", "write -z", "write -z -u"])
                offset, length = rng.randrange(90 * 2048, 150 * 2048) * 512, rng.randrange(1, 2048) * 512
                sh(f"qemu-io -d unmap -c '{command} {offset} {length}' disk.qcow2")
            sh(f"qemu-io -c 'write -P {number + 1} {SIZE - 512} 512' disk.qcow2")
            print(self.step(f"{step} daemon")[0]["text"])
            sh(f"qemu-img compare -U disk.qcow2 {self.target.cli(f'disk paths {self.disk}')}")
        log = Path("imageio/log").read_text()
        counts = [log.count(it) for it in ["CHECKSUM transfer", "context=dirty", "ADD transfer"]]
        self.assertEqual(counts, [2, 4, len(self.backups) + 1])
        self.assertEqual(({it["phase"] for it in self.backups.values()}, self.transfers), ({"succeeded"}, {}))
