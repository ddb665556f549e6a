"""`fence_rhevm`, libgovirt, and the rules of the protocol that other clients depend on."""

import base64
import json
import signal
import socket
import subprocess
from pathlib import Path

from harness import API, ENGINE, HOSTS, PASSWORD, USER, Case, sh, until, with_kvm

GOVIRT = Path(__file__).resolve().with_name("govirt.py")


def basic(user, password):
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def vnc_screen_size(address, password):
    """None if the password is rejected. OpenSSL computes the response: triple DES with one key is DES."""
    key = bytes(int(f"{byte:08b}"[::-1], 2) for byte in password.encode()).hex()
    with socket.create_connection(address) as server, server.makefile("rb") as received:
        server.sendall(received.read(12) + b"\2")
        assert received.read(2) == b"\1\2"
        encrypt = ["openssl", "enc", "-des-ede3", "-nopad", "-K", key * 3]
        server.sendall(subprocess.check_output(encrypt, input=received.read(16)))
        if any(received.read(4)):
            return None
        server.sendall(b"\1")
        return int.from_bytes(received.read(2)), int.from_bytes(received.read(2))


class Tools(Case):
    def fence(self, action, plug):
        # The agent cannot send a password that is not ASCII, so this also covers a token as the password.
        options = f"--ip {ENGINE} --ssl-insecure -l {USER} -p {self.site.token} --shell-timeout 60 --power-timeout 120"
        return sh(f"fence_rhevm {options} -o {action} -n {plug} 2>&1 || true")

    @with_kvm
    def test_fence_rhevm_and_libgovirt(self):
        vm = self.guest("node")
        self.assertEqual(
            [self.fence(action, "node") for action in ["status", "on"]], ["Status: OFF", "Success: Powered ON"]
        )
        self.reach(vm, "up")
        self.assertEqual(self.fence("status", "node"), "Status: ON")
        self.assertIn("node,", self.fence("list", "node").splitlines())
        self.assertIn("Failed", self.fence("status", "nod"))

        listed, state, *address, ticket = json.loads(sh(f"/usr/bin/python3 {GOVIRT} {ENGINE} {USER} node"))
        self.assertEqual((listed, state), (sorted(it["name"] for it in self.site.show("vm list")), "up"))
        self.assertIsNone(vnc_screen_size(tuple(address), "12345678"))
        self.assertGreaterEqual(vnc_screen_size(tuple(address), ticket), (640, 400))
        self.assertIsNone(vnc_screen_size(tuple(address), ticket), "a ticket works once")

        self.assertEqual(self.fence("off", "node"), "Success: Powered OFF")
        self.assertEqual(self.site.show("vm show node")["status"], "Down")

    @with_kvm
    def test_a_vm_is_never_down_without_proof(self):
        site, vm = self.site, self.guest("silent")
        site.cli("site address set 10.0.0.100")
        self.addCleanup(site.use, site.used)
        # n2 misses the start, and still answers the client.
        routes = "ip -n n2 route {0} 10.0.0.1; ip -n n2 route {0} 10.0.0.3; for n in n1 n3; do ip -n $n route {0} 10.0.0.2; done"
        sh(routes.format("add blackhole"))
        try:
            site.cli("vm start silent --host n3 --wait", "n1")
            self.assertEqual(site.show("vm show silent")["status"], "Down")
            self.assertEqual(str(vm.get().status), "unknown")
            self.fails(503, "cannot reach the leader", self.vms.list, search="name=newer")
            self.fails(503, "nothing was changed", vm.remove)
        finally:
            sh(routes.format("del"))
        site.heal()
        self.reach(vm, "up")
        site.processes["n3"].send_signal(signal.SIGSTOP)
        until("n3 is unreachable", lambda: site.show("host show n3")["status"] == "NonResponsive")
        self.assertEqual((str(vm.get().status), self.fence("status", "silent")), ("unknown", "Status: ON"))
        site.heal()
        for host in [*HOSTS, "10.0.0.100"]:
            site.use(host)
            self.assertEqual(site.json("GET", "vms?search=name%3Dsilent")["vm"][0]["memory"], "67108864")

    def test_sign_in(self):
        request = self.site.request
        status, text, headers = request("GET", API, Authorization=None)
        self.assertEqual((status, headers["WWW-Authenticate"], "<fault>" in text), (401, 'Basic realm="RESTAPI"', True))
        status, text, _ = request(
            "POST", "/ovirt-engine/sso/oauth/token", f"grant_type=password&username={USER}&password=x"
        )
        self.assertEqual((status, json.loads(text)["error_code"]), (400, "access_denied"))
        self.assertEqual(request("GET", API, Authorization=basic(USER, "wrong"))[0], 401)

        # The Prometheus exporter's requests.
        credentials = {"Authorization": basic("admin@ovirt@internalsso", PASSWORD), "Prefer": "persistent-auth"}
        (cookie,) = {request("HEAD", f"{API}/", **credentials)[2]["Set-Cookie"].split(";")[0] for _ in range(20)}
        status, text, headers = request(
            "GET", f"{API}/v4//hosts;max=2", Authorization=None, Cookie=cookie, Correlation_Id="c1"
        )
        self.assertEqual((status, text.count("<host "), headers["Correlation-Id"]), (200, 2, "c1"))
        self.assertEqual(request("GET", API, Authorization=None, Cookie=cookie, Origin="https://other.test")[0], 403)
        for token, status in [(cookie.split("=")[1], 401), (self.site.token, 200), ("", 200)]:
            self.assertEqual(request("POST", "/ovirt-engine/services/sso-logout", f"token={token}")[:2], (200, "{}"))
            self.assertEqual(request("GET", API, token=token)[0], status)
        self.assertEqual(request("GET", API, **credentials)[0], 200)

        url = f"https://{ENGINE}/ovirt-engine/services/pki-resource?resource=ca-certificate&format=X509-PEM-CA"
        self.assertEqual(sh(f"curl -sSf --tls-max 1.2 --cacert ca.pem '{url}'"), Path("ca.pem").read_text().strip())
        self.assertNotIn(self.site.token, sh("cat n?/log"))
