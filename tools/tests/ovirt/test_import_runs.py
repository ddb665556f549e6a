"""hostd runs the real importer for a user of the portal. The pages themselves are in portal/tests."""

import contextlib
import http.client
import json
from pathlib import Path

from harness import PASSWORD, USER, until, with_kvm
from import_harness import ImportCase

RUNS = "/v1/site-import-runs"


@with_kvm
class Runs(ImportCase):
    def post(self, path, body):
        connection = http.client.HTTPSConnection(self.target.address, 7443, context=self.target.tls)
        with contextlib.closing(connection):
            headers = {"Authorization": f"Bearer {self.target.token}", "Content-Type": "application/json"}
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read()
        self.assertEqual(response.status, 200, text)
        return json.loads(text)

    def start(self, step, **fields):
        login = {"url": self.engine.url, "user": USER, "password": PASSWORD}
        login["ca_certificate"] = Path("ca.pem").read_text()
        return f"{RUNS}/{self.post(RUNS, {'product': 'ovirt', 'step': step} | login | fields)['id']}"

    def wait(self, run, state="succeeded"):
        result = until("the run ends", lambda: (it := self.target.get(run, 7443)["item"])["ended"] and it)
        self.assertEqual(result["state"], state, (result["error"], result["outcomes"]))
        return result

    def test_every_step_runs_in_the_name_of_the_user(self):
        vm = self.source_vm("guided")
        self.assertNotIn("wrong-password", self.wait(self.start("plan", password="wrong-password"), "failed")["error"])
        self.assertIn(vm, [it["id"] for it in self.wait(self.start("plan"))["plan"]["objects"]])
        self.plan()
        edited = json.loads(Path("plan.yaml").read_text())
        plan = self.wait(self.start("plan", plan=edited))["plan"]
        self.assertEqual(*[{it["id"]: it["skip"] for it in each["objects"]} for each in [plan, edited]])
        self.wait(self.start("apply", plan=plan))

        run = self.start("sync", vms=[vm], bandwidth_mib=1)
        until("the backup is open", lambda: self.open_backups(vm))
        self.post(f"{run}/cancel", {})
        self.wait(run, "canceled")
        self.assertEqual(self.open_backups(vm), [])

        self.wait(self.start("sync", vms=[vm]))
        self.wait(self.start("cutover", vms=[vm], power_off=True, split_groups=True))
        self.assertEqual(self.runs_on("guided"), [self.target])
        self.wait(self.start("rollback", vms=[vm], discard_changes=True))
        until("the source runs", lambda: self.runs_on("guided") == [self.site])
        self.wait(self.start("cutover", vms=[vm], overwrite=True))
        self.assert_equal_disks("guided")
        self.wait(self.start("finish", vms=[vm]))

        events = [json.loads(it) for it in self.target.cli(f"events --entity vm/{vm} -o json").splitlines()]
        actors = {it["actor"] for it in events if it["kind"].startswith(("VmImport", "VmDefined"))}
        self.assertEqual(actors, {"user/operator@local"})
        self.assertEqual(list(Path(f"{self.target.name}/run/site-import").iterdir()), [])
