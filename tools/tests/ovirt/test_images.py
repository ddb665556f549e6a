"""Image transfers and backups with ovirt-imageio's clients. qemu-img and a byte array are the oracles."""

import random
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlparse

from harness import ENGINE, MIB, USER, Case, new_disk, sh, until, with_kvm
from ovirt_imageio import client
from ovirtsdk4 import types as t

ENGINE_OPTIONS = f"--engine-url https://{ENGINE} --username {USER} --password-file password --cafile ca.pem"


class Images(Case):
    def transfer(self, disk, direction, **elements):
        transfers, direction = self.system.image_transfers_service(), t.ImageTransferDirection(direction)
        added = transfers.add(
            t.ImageTransfer(disk=t.Disk(id=disk), direction=direction, format=t.DiskFormat.RAW, **elements)
        )
        service = transfers.image_transfer_service(added.id)
        until("the transfer is ready", lambda: str(service.get().phase) == "transferring")
        return service, added.transfer_url

    def test_ovirt_img_uploads_and_downloads(self):
        sh("""qemu-img create -f qcow2 image.qcow2 200M
            qemu-io -c 'write -P 1 512 5M' -c 'write -P 2 150M 1k' -c 'write -P 3 209714688 512' image.qcow2
            xorriso -as mkisofs -quiet -o medium.iso password""")
        for file, content in [("image.qcow2", "data"), ("medium.iso", "iso")]:
            disk = uuid.uuid4()
            sh(f"""ovirt-img upload-disk {ENGINE_OPTIONS} -s two --disk-id {disk} {file}
                ovirt-img download-disk {ENGINE_OPTIONS} -f raw {disk} copy.raw; qemu-img compare {file} copy.raw""")
            sh(f"qemu-img compare {file} {self.site.cli(f'disk paths {disk}')}")
            self.assertEqual(self.site.show(f"disk show {disk}")["content"], content)
        sh("cmp medium.iso copy.raw")
        self.blank("drive").cdroms_service().add(t.Cdrom(file=t.File(id="medium")))
        self.assertEqual(self.site.show("vm show drive")["spec"]["cdroms"], [f"disk:{disk}"])

    def test_random_writes_apply_together_or_not_at_all(self):
        # On another host's own domain, so each write is forwarded.
        self.site.cli(f"storage add remote --path {self.site.dir}/remote", "n3")
        disk, rng, expected = self.disks.add(new_disk("random", "remote")).id, random.Random(1), bytes(8 * MIB)
        self.reach(self.disks.disk_service(disk), "ok")
        for ending in ["finalize", "cancel", "finalize"]:
            (service, url), model = self.transfer(disk, "upload"), bytearray(expected)

            def write(offset, data, service=service, model=model):
                with client.ImageioClient(url, cafile="ca.pem") as image:  # noqa: B023
                    image.write(offset, data) if any(data) else image.zero(offset, len(data))
                model[offset : offset + len(data)] = data

            for _ in range(8):
                write(rng.randrange(6 * MIB), rng.choice([bytes, rng.randbytes])(rng.randrange(1, 2 * MIB)))
            with ThreadPoolExecutor() as pool:
                list(pool.map(write, range(0, 8 * MIB, 2 * MIB), [rng.randbytes(70_000) for _ in range(4)]))
            path = urlparse(url).path
            self.assertEqual(self.site.request("PUT", path, b"xx", Content_Range=f"bytes {8 * MIB - 1}-*/*")[0], 416)
            if not any(expected):
                self.site.kill_leader()
                self.site.heal()
                url = service.get().transfer_url
                write(8 * MIB - 3, b"end")
            getattr(service, ending)()
            self.assertEqual(str(service.get().phase), "finished_failure" if ending == "cancel" else "finished_success")
            self.assertEqual(self.site.request("PUT", urlparse(url).path, b"late")[0], 403)
            expected = expected if ending == "cancel" else bytes(model)
            self.assertTrue(self.site.content("random") == expected, ending)

    def back_up(self, vm, disk, previous, mode):
        """Downloads a backup, compares it with its checkpoint, and returns the checkpoint."""
        backup = vm.backups_service().add(t.Backup(disks=[t.Disk(id=disk)], from_checkpoint_id=previous))
        service, checkpoint = vm.backups_service().backup_service(backup.id), backup.to_checkpoint_id
        self.assertEqual((str(backup.phase), str(service.disks_service().list()[0].backup_mode)), ("ready", mode))
        transfer, url = self.transfer(disk, "download", backup=t.Backup(id=backup.id))
        backing = {"incremental": True, "backing_file": previous, "backing_format": "qcow2"}
        client.download(url, checkpoint, "ca.pem", **(backing if mode == "incremental" else {}))
        self.assertEqual(self.site.request("PUT", urlparse(url).path, b"x")[0], 403)
        transfer.finalize()
        service.finalize()
        self.assertEqual(str(service.get().phase), "succeeded")
        Path("expected").write_bytes(self.site.content(f"{disk} --snapshot {checkpoint}"))
        sh(f"qemu-img compare -F raw {checkpoint} expected")
        return checkpoint

    @with_kvm
    def test_full_and_incremental_backups_equal_the_disk(self):
        vm = self.guest("saved")
        disk = vm.disk_attachments_service().list()[0].id

        def top():
            return self.site.cli(f"disk paths {disk}").splitlines()[0]

        sh(f"qemu-io -c 'write -P 7 8M 6M' {top()}")
        full = self.back_up(vm, disk, None, "full")
        sh(f"qemu-io -c 'write -z 9M 1M' -c 'write -P 8 15M 4k' {top()}")
        last = self.back_up(vm, disk, full, "incremental")
        sh(f"qemu-img compare {last} {top()}")
        self.assertLess(Path(last).stat().st_size, MIB)

        _, stale = self.transfer(disk, "download")
        vm.start()
        self.reach(vm, "up")
        self.fails(409, "must be stopped", self.transfer, disk, "upload")
        until("the guest writes", lambda: Path(top()).stat().st_blocks * 512 > 2 * MIB)
        last = self.back_up(vm, disk, last, "incremental")
        vm.stop()
        self.reach(vm, "down")
        self.assertEqual(self.site.request("GET", urlparse(stale).path)[0], 412)
        last = self.back_up(vm, disk, last, "incremental")
        sh(f"qemu-img compare {last} {top()}")

        self.transfer(disk, "upload")[0].finalize()
        last = self.back_up(vm, disk, last, "full")
        for _ in range(4):
            last = self.back_up(vm, disk, last, "incremental")
        self.assertEqual(len(vm.checkpoints_service().list()), 8)
        self.fails(400, "make a full backup", self.back_up, vm, disk, full, "incremental")
