"""The /v1 routes below oVirt's transfers and the importer. The oracles are qemu-img, hashlib and imageio's blkhash."""

import hashlib
import http.client
import json
import os
import random
import struct
from pathlib import Path

from harness import ENGINE, MIB, Case, sh, until, with_kvm
from ovirt_imageio._internal import blkhash


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def frame(offset, data):
    has_data = any(data)
    header, body = struct.pack(">QQI", offset, len(data), has_data), data if has_data else b""
    return header + struct.pack(">I", crc32c(header + body)) + body


class StoragePrimitives(Case):
    def connect(self):
        connection = http.client.HTTPSConnection(ENGINE, 7443, context=self.site.tls)
        self.addCleanup(connection.close)
        return connection, {"Authorization": f"Bearer {self.site.token}"}

    def send(self, method, path, body=None, **headers):
        connection, token = self.connect()
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, f"/v1/{path}", json.dumps(body) if isinstance(body, dict) else body, token | headers)
        response = connection.getresponse()
        return response.status, response.read()

    def ok(self, method, path, body=None):
        status, content = self.send(method, path, body)
        self.assertLess(status, 300, content)
        return json.loads(content or "null")

    def rejected(self, text, method, path, body=None):
        status, content = self.send(method, path, body)
        self.assertGreaterEqual(status, 400)
        self.assertIn(text, content.decode())

    def job(self, job):
        return self.ok("GET", f"jobs/{job}?consistency=linearizable")["item"]

    def run_job(self, method, path, body=None):
        self.site.cli(f"job wait {self.ok(method, path, body)['seq']}")

    def create(self, name, mib=8, **fields):
        self.run_job("POST", "disks", {"name": name, "storage": "one", "bytes": mib * MIB} | fields)

    def begin(self, disk):
        return self.ok("POST", f"disks/{disk}/overwrites", {"in_place": True})["seq"]

    def fill(self, disk, offset, data):
        job = self.begin(disk)
        self.ok("PUT", f"disks/{disk}/overwrites/{job}?start={offset}&length={len(data)}", data)
        self.ok("POST", f"jobs/{job}/commit")

    def assert_stored(self, disk, expected):
        Path("expected").write_bytes(expected)
        top = self.site.cli(f"disk paths {disk}").splitlines()[0]
        is_thin = self.site.show(f"disk show {disk}")["layers"][0]["allocation"] == "thin"
        sh(f"qemu-img compare -f raw -F {'qcow2' if is_thin else 'raw'} expected {top}")
        if is_thin:
            sh(f"qemu-img check {top}")
        return top

    def test_writes_in_place_reach_raw_thin_and_layered_disks(self):
        # On another host's own domain, so each request is forwarded.
        os.mkdir("far")
        self.site.cli(f"storage add far --path {self.site.dir}/far", "n1")
        rng = random.Random(1)
        for disk, allocation in [("ip-raw", "preallocated"), ("ip-thin", "thin"), ("ip-layered", "sparse")]:
            self.create(disk, allocation=allocation, storage="far" if allocation == "thin" else "one")
            base = rng.randbytes(6 * MIB) + bytes(2 * MIB)
            self.fill(disk, 0, base)
            if disk == "ip-layered":
                self.site.cli(f"vm create ip --firmware bios --disk id=root,path=disk:{disk}")
                self.site.cli("snapshot create ip base")
            model = bytearray(base)
            for ending in ["commit", "cancel"]:
                etag, job, frames = self.ok("GET", f"disks/{disk}/extents")["etag"], self.begin(disk), b""
                # More ranges than one qemu-io process takes, and zeros over whole clusters.
                writes = [(at * 8192 + 512, rng.choice([bytes, rng.randbytes])(512)) for at in range(300)]
                for offset, data in [*writes, (3 * MIB + 512, bytes(MIB)), (8 * MIB - 512, rng.randbytes(512))]:
                    frames += frame(offset, data)
                    model[offset : offset + len(data)] = data
                self.ok("PUT", f"disks/{disk}/overwrites/{job}/frames", frames)
                self.rejected("a job is writing", "GET", f"disks/{disk}/checksum")
                self.ok("POST", f"jobs/{job}/{ending}")
                self.assertEqual(self.job(job)["status"], "done" if ending == "commit" else "failed")
                self.assertNotEqual(self.ok("GET", f"disks/{disk}/extents")["etag"], etag)
                self.assertTrue(self.send("GET", f"disks/{disk}/content")[1] == model)
            if allocation != "thin":
                top = self.assert_stored(disk, model)
                self.assertEqual(os.stat(top).st_blocks * 512 >= 8 * MIB, allocation == "preallocated")
        self.assertTrue(self.send("GET", "disks/ip-layered/content?snapshot=base")[1] == base)
        for extent in self.ok("GET", "disks/ip-layered/extents?since=base")["extents"]:
            part = slice(extent["start"], extent["start"] + extent["length"])
            self.assertEqual(extent["dirty"], model[part] != base[part])

    def test_bad_frames_are_rejected_and_a_stalled_client_is_replaced_at_once(self):
        self.create("stalled", mib=1 << 20)
        job = self.begin("stalled")
        path, sector = f"disks/stalled/overwrites/{job}/frames", b"x" * 512
        self.rejected("not aligned", "PUT", path, frame(1, sector))
        self.rejected("exceeds", "PUT", path, frame(1 << 40, sector))
        self.rejected("wrong offset", "PUT", path, frame(512, sector) + frame(0, sector))
        self.rejected("incomplete", "PUT", path, frame(0, sector)[:-1])
        connection, token = self.connect()
        connection.request("PUT", f"/v1/{path}", frame(0, sector), token | {"Content-Length": "9999"})
        until("the write has begun", lambda: self.job(job)["status"] == "running")
        self.ok("POST", f"jobs/{job}/cancel")
        self.fill("stalled", 0, b"y" * 512)
        self.assertGreaterEqual(connection.getresponse().status, 400)
        self.assertEqual(self.send("GET", "disks/stalled/content", Range="bytes=0-511")[1], b"y" * 512)

    def test_checksums_equal_those_of_hashlib_and_imageio(self):
        self.create("summed", mib=23)
        data = random.Random(2).randbytes(5 * MIB)
        self.fill("summed", 3 * MIB + 7, data)
        content = (bytes(3 * MIB + 7) + data).ljust(23 * MIB, b"\0")
        ranges = [{"start": at * 5000, "length": 4999} for at in range(4096)]
        expected = hashlib.sha256(b"".join(content[it["start"] :][: it["length"]] for it in ranges[:2000]))
        found = self.ok("POST", "disks/summed/checksums", {"ranges": ranges[:2000]})
        self.assertEqual(found["sha256"], expected.hexdigest())
        self.rejected("at most 4096", "POST", "disks/summed/checksums", {"ranges": [*ranges, ranges[0]]})
        self.rejected("previous one", "POST", "disks/summed/checksums", {"ranges": [ranges[1], ranges[0]]})
        self.rejected("exceeds", "POST", "disks/summed/checksums", {"ranges": [{"start": 23 * MIB, "length": 1}]})
        Path("expected").write_bytes(content)
        self.assertEqual(self.ok("GET", "disks/summed/checksum"), blkhash.checksum("expected"))
        for algorithm, block, length in [("sha1", MIB + 4096, 20 * MIB), ("sha256", MIB, 4 * MIB + 13)]:
            Path("expected").write_bytes(content[:length])
            found = self.ok("GET", f"disks/summed/checksum?algorithm={algorithm}&block_size={block}&length={length}")
            self.assertEqual(found, blkhash.checksum("expected", block, algorithm, None))
        for query in ["algorithm=md5", "block_size=4096", f"length={24 * MIB}"]:
            self.rejected(query.split("=")[0], "GET", f"disks/summed/checksum?{query}")

    def upload_qcow2(self, disk, image):
        job = self.ok("POST", f"disks/{disk}/overwrites", {"format": "qcow2"})["seq"]
        until("the job accepts writes", lambda: "accepting" in (self.job(job)["detail"] or ""))
        for offset in reversed(range(0, len(image), MIB)):
            part = image[offset : offset + MIB]
            self.ok("PUT", f"disks/{disk}/overwrites/{job}?start={offset}&length={len(part)}", part)
        self.ok("POST", f"jobs/{job}/commit")
        until("the job has ended", lambda: self.job(job)["status"] in ["done", "failed"])
        return self.job(job)["detail"]

    def test_a_qcow2_file_is_uploaded_and_downloaded(self):
        sh("""qemu-img create -f qcow2 cow.qcow2 5T; qemu-img create -f qcow2 -F qcow2 -b cow.qcow2 layer.qcow2
            qemu-img create -f qcow2 large.qcow2 6T
            qemu-io -c 'write -P 1 512 2M' -c 'write -P 2 511M 2M' -c 'write -P 3 5497558138368 512' cow.qcow2""")
        self.create("cow", mib=5 << 20)
        image = Path("cow.qcow2").read_bytes()
        self.assertIsNone(self.upload_qcow2("cow", image))
        self.assertIn("cut off", self.upload_qcow2("cow", image[:-MIB]))
        self.assertIn("other files", self.upload_qcow2("cow", Path("layer.qcow2").read_bytes()))
        self.assertIn("does not fit", self.upload_qcow2("cow", Path("large.qcow2").read_bytes()))
        info = self.ok("GET", "disks/cow/qcow2-info")
        ranges = ["bytes=0-70000", f"bytes=70001-{info['bytes'] - 1}"]
        parts = [self.send("GET", "disks/cow/qcow2", Range=it, If_Match=info["etag"])[1] for it in ranges]
        self.assertEqual(Path("copy.qcow2").write_bytes(b"".join(parts)), info["bytes"])
        sh("qemu-img check copy.qcow2; qemu-img compare -F qcow2 cow.qcow2 copy.qcow2")
        self.assertEqual(self.send("GET", "disks/cow/qcow2", If_Match='"other"')[0], 412)

    def test_single_disks_of_snapshots(self):
        old, new = b"o" * MIB, b"n" * MIB
        for disk in ["part-a", "part-b"]:
            self.create(disk, mib=1)
            self.fill(disk, 0, old)
        self.site.cli("vm create part --firmware bios --disk id=a,path=disk:part-a --disk id=b,path=disk:part-b")
        self.site.cli("snapshot create part one --disk part-a")
        self.site.cli("snapshot create part both")
        self.run_job("POST", "vms/part/snapshots", {"name": "none", "disks": []})
        self.rejected("not a writable disk", "POST", "vms/part/snapshots", {"disks": ["missing"]})
        for disk in ["part-a", "part-b"]:
            self.fill(disk, 0, new)
        for name, overlay in [("part-view", True), ("part-copy", False)]:
            self.run_job("POST", "disks", {"name": name, "copy_of": "part-b", "snapshot": "both", "overlay": overlay})
            self.assertEqual(len(self.site.show(f"disk show {name}")["layers"]), 1 + overlay)
            self.assert_stored(name, old)

        self.site.cli("snapshot preview part one")
        self.assert_stored("part-a", old)
        self.assert_stored("part-b", new)
        self.fill("part-b", 0, b"p" * MIB)
        self.site.cli("snapshot undo part")
        self.site.cli("snapshot restore part none")
        self.run_job("DELETE", "vms/part/snapshots/both/disks/part-a")
        self.assert_stored("part-a", new)
        self.assert_stored("part-b", new)

        self.site.cli("disk detach part-b part")
        self.ok("DELETE", "disks/part-b/with-snapshots")
        snapshots = self.ok("GET", "vms/part/snapshots")["item"]["snapshots"]
        self.assertEqual([it["disks"] for it in snapshots], [["part-a"], [], []])
        self.assert_stored("part-view", old)

    @with_kvm
    def test_an_overlay_keeps_the_snapshot_of_a_running_guest(self):
        self.guest("writing")
        self.site.cli("vm start writing --wait")
        self.rejected("stop", "POST", "disks/writing-root/overwrites", {"in_place": True})
        self.run_job("POST", "vms/writing/snapshots", {"name": "now", "disks": ["writing-root"]})
        expected = self.send("GET", "disks/writing-root/content?snapshot=now")[1]
        self.run_job("POST", "disks", {"name": "writing-view", "copy_of": "writing-root", "snapshot": "now", "overlay": True})
        self.site.cli("snapshot delete writing now")
        self.assert_stored("writing-view", expected)
        self.ok("DELETE", "disks/writing-view")
        until("the deferred merge is done", lambda: len(self.site.show("disk show writing-root")["layers"]) == 1)
