"""Measures lists at 2,000 and 20,000 VMs, beside /v1: `tools/tests/ovirt/run target/release scale`."""

import http.client
import json
import re
import statistics
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import API, ENGINE, Case, sh


class Scale(Case):
    def define(self, numbers):
        connection = http.client.HTTPSConnection(ENGINE, 7443, context=self.site.tls)
        for number in numbers:
            disk = {"id": "root", "path": f"/var/lib/quorate/images/{number}"}
            nic = {"id": "nic1", "network": "ovirtmgmt"}
            body = {"name": f"vm{number}", "spec": {"machine": "q-bios-2", "disks": [disk], "nics": [nic]}}
            connection.request("POST", "/v1/vms", json.dumps(body), {"Authorization": f"Bearer {self.site.token}"})
            response = connection.getresponse()
            self.assertEqual(response.status, 200, response.read())

    def measure(self, url):
        """The seconds, and by how many MiB hostd's peak memory exceeded its memory before."""
        process = Path(f"/proc/{self.site.processes[self.site.used].pid}")

        def peak_mib():
            return int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) / 1024

        (process / "clear_refs").write_text("5")
        before = peak_mib()
        seconds = sh(
            f"curl -sSf --http1.1 --cacert ca.pem --oauth2-bearer {self.site.token} -o body -w '%{{time_total}}' '{url}'"
        )
        return float(seconds), peak_mib() - before

    def test_time_and_memory(self):
        for first, count in [(0, 2000), (2000, 20_000)]:
            with ThreadPoolExecutor(16) as pool:
                list(pool.map(self.define, [range(first + offset, count, 16) for offset in range(16)]))
            for query, expected in [("", count), ("?search=name%3Dvm77", 1)]:
                urls = [f"https://{ENGINE}:7443/v1/vms{query}", f"https://{ENGINE}{API}/vms{query}"]
                v1, ovirt = zip(*[[self.measure(url) for url in urls] for _ in range(5)], strict=True)
                self.assertEqual(sh("grep -c '<vm ' body"), str(expected))
                seconds, v1_seconds = (statistics.median(it[0] for it in runs) for runs in [ovirt, v1])
                print(
                    f"{count} VMs, vms{query}: {seconds:.3f} s (/v1: {v1_seconds:.3f} s), "
                    f"{max(it[1] for it in ovirt):.1f} MiB more, {Path('body').stat().st_size} bytes"
                )
