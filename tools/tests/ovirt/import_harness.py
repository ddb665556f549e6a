"""A second site that imports the first, with proxies before both at which a test injects faults."""

import contextlib
import functools
import http.client
import json
import os
import re
import shlex
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import (
    API,
    BINARIES,
    ENGINE,
    HAS_KVM,
    KVM_PLACEHOLDER,
    TESTSITE,
    Case,
    sh,
    site,
    succeeds,
    until,
)

LAN_ADDRESS = "10.0.0.254"
SETTINGS = "[ovirt]\nlisten = '0.0.0.0:443'"
CLEAN_SHUTDOWN = 1 << 31


class TargetSite:
    def __init__(self, name, number):
        self.name, self.address, source = name, f"10.0.0.{number}", site()
        sh(f"""mkdir {name} {name}-data; touch {name}/no-cgroups; ip netns add {name}
            ip link add {name} up master lan type veth peer eth0 netns {name}
            ip netns exec {name} sh -ec 'ip link set lo up; ip link add br0 up type bridge
                ip link set eth0 up master br0; ip address add {self.address}/24 dev br0'""")
        source.testsite("configure", name, self.address, SETTINGS)
        namespace = ["ip", "netns", "exec", name, "sh", "-ec", ("" if HAS_KVM else KVM_PLACEHOLDER) + 'exec "$@"', "sh"]
        self.process = subprocess.Popen([*namespace, TESTSITE, "run", source.dir / name, str(os.getpid())])
        source.testsite("wait", name, self.process.pid)
        source.testsite("init", name, "--no-network")
        self.cli(f"storage add data --shared {source.dir}/{name}-data")
        self.cli("network create ovirtmgmt --vlan none")
        self.cli("user create operator")
        self.cli("role grant admin --user operator")
        self.token = self.cli("user token operator")
        self.tls = ssl.create_default_context(cafile=f"{name}/data/identity/ca.pem")

    def cli(self, line):
        return site().cli(line, self.name)

    def show(self, line):
        response = json.loads(self.cli(f"-o json {line}"))
        return response.get("item", response.get("items", response))

    def get(self, path, port=443):
        connection = http.client.HTTPSConnection(self.address, port, context=self.tls)
        with contextlib.closing(connection):
            headers = {"Authorization": f"Bearer {self.token}", "Accept": "application/json"}
            connection.request("GET", f"{API}/{path}" if port == 443 else path, headers=headers)
            response = connection.getresponse()
            text = response.read()
        assert response.status == 200, f"{path}: {text}"
        return json.loads(text)


class EngineProxy(ThreadingHTTPServer):
    """`intercept(request)` may return a response, as (status, body) or (status, body, headers)."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self):
        super().__init__((LAN_ADDRESS, 0), EngineRequest)
        sh(f"""openssl req -x509 -nodes -days 90 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=lan \
            -keyout lan.key -out lan.pem -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:{LAN_ADDRESS} \
            -addext basicConstraints=CA:FALSE""")
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("lan.pem", "lan.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url, self.requests, self.intercept = f"https://{LAN_ADDRESS}:{self.server_port}", [], lambda _: None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        # A killed importer resets its connections.
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class EngineRequest(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def forward(self):
        connection = http.client.HTTPSConnection(ENGINE, context=site().tls)
        with contextlib.closing(connection):
            connection.request(self.command, self.path, self.body or None, dict(self.headers))
            response = connection.getresponse()
            kept = {name: response.headers[name] for name in ["Content-Range"] if name in response.headers}
            return response.status, response.read(), kept

    def respond(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.route = self.path.removeprefix(f"{API}/")
        self.server.requests.append((self.command, self.route))
        status, body, *headers = self.server.intercept(self) or self.forward()
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **dict(*headers)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = do_OPTIONS = respond

    def log_message(self, *_):
        pass


class SocketProxy(socketserver.ThreadingUnixStreamServer):
    """Before the socket of a site. `on_write()` is called when the response to a write arrives."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self, target):
        super().__init__(f"{target.name}.sock", SocketRelay)
        self.upstream, self.on_write = f"{target.name}/run/hostd.sock", lambda: None
        threading.Thread(target=self.serve_forever, daemon=True).start()


class SocketRelay(socketserver.BaseRequestHandler):
    def handle(self):
        self.is_write = False
        with socket.socket(socket.AF_UNIX) as upstream, contextlib.suppress(OSError):
            upstream.connect(self.server.upstream)
            threading.Thread(target=self.relay_requests, args=[upstream], daemon=True).start()
            while data := upstream.recv(1 << 20):
                if self.is_write:
                    self.is_write = False
                    self.server.on_write()
                self.request.sendall(data)

    def relay_requests(self, upstream):
        with contextlib.suppress(OSError):
            while data := self.request.recv(1 << 20):
                self.is_write |= bool(re.match(rb"(POST|PUT|PATCH|DELETE) /v1/", data))
                upstream.sendall(data)
        with contextlib.suppress(OSError):
            upstream.shutdown(socket.SHUT_RDWR)


@functools.cache
def fixtures():
    site()
    sh(f"""as --32 -o guest.o {Path(__file__).with_name("first_boot_writer.s")}; objcopy -O binary guest.o guest.raw
        truncate -s 10M guest.raw; head -c 2M /dev/urandom >>guest.raw; truncate -s 16M guest.raw""")
    target = TargetSite("t1", 11)
    return target, EngineProxy(), SocketProxy(target)


class ImportCase(Case):
    def setUp(self):
        super().setUp()
        self.target, self.engine, self.relay = fixtures()
        self.names, self.process = [], None
        self.reset_faults()
        self.addCleanup(self.reset_faults)

    def reset_faults(self):
        self.engine.intercept, self.relay.on_write = lambda _: None, lambda: None
        self.engine.requests.clear()

    def source_vm(self, name, options="", start=True):
        self.site.cli(f"vm create {name} --image guest.raw --storage one --firmware bios --memory 32MiB {options}")
        self.names.append(name)
        power_off = f"vm stop {name} --power-off --no-wait"
        self.addCleanup(lambda: [succeeds(lambda it=it: it.cli(power_off)) for it in self.sites()])
        if start:
            self.site.cli(f"vm start {name} --wait")
            until(f"{name} writes", lambda: self.last_write(self.site, name))
        return self.site.show(f"vm show {name}")["id"]

    def sites(self):
        return [self.site, self.target]

    def disks_of(self, name):
        """By the target, because the source detaches them."""
        return [it["path"].removeprefix("disk:") for it in self.target.show(f"vm show {name}")["spec"]["disks"]]

    def last_write(self, where, name, disk=None):
        disk = disk or where.show(f"vm show {name}")["spec"]["disks"][0]["path"].removeprefix("disk:")
        sh(f"qemu-img dd -U -O raw bs=512 count=2 if={where.cli(f'disk paths {disk}').split()[0]} of={disk}.head")
        return struct.unpack_from("<I", Path(f"{disk}.head").read_bytes(), 512)[0]

    def assert_equal_disks(self, name):
        for disk in self.disks_of(name):
            sh("qemu-img compare -U " + " ".join(it.cli(f"disk paths {disk}").split()[0] for it in self.sites()))

    def launch(self, line, url=None):
        arguments = f"--socket {self.relay.server_address} import ovirt {url or self.engine.url} {line} --json-lines"
        login = "--engine-password-file password --engine-ca ca.pem"
        command = [f"{BINARIES}/quorate", *shlex.split(f"{arguments} {login}")]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        return self.process

    def attempt(self, line):
        """Returns the exit code, the outcomes, and all texts."""
        process = self.launch(line)
        out, err = process.communicate()
        messages = [json.loads(it) for it in out.splitlines()]
        outcomes = [it["outcome"] for it in messages if "outcome" in it]
        texts = [f"{it['name']}: {it['text']}" for it in outcomes if it["failed"] or not process.returncode]
        return process.returncode, outcomes, "\n".join([*texts, err])

    def step(self, line):
        code, outcomes, text = self.attempt(line)
        self.assertEqual(code, 0, text)
        return outcomes

    def step_fails(self, line, expected):
        code, _, text = self.attempt(line)
        self.assertEqual(code, 1, text)
        self.assertIn(expected, text)

    def plan(self, keeps=None):
        """Other tests share the source, so by default only this test's VMs and what they need are planned."""
        Path("plan.yaml").unlink(missing_ok=True)
        out, err = self.launch("plan --plan plan.yaml").communicate()
        self.assertEqual(self.process.returncode, 0, err)
        plan = next(it["plan"] for it in map(json.loads, out.splitlines()) if "plan" in it)
        needed = {"data_center": ["Default"], "cluster": ["Default"], "network": ["ovirtmgmt"], "vm": self.names}
        needed |= {"vnic_profile": ["ovirtmgmt"], "storage_domain": ["one", "two"], "affinity_group": self.names}
        for it in plan["objects"]:
            it["skip"] = not (keeps(it) if keeps else it["name"].rpartition("/")[2] in needed.get(it["kind"], []))
        Path("plan.yaml").write_text(json.dumps(plan))
        return plan

    def plan_and_apply(self):
        self.plan()
        return self.step("apply --plan plan.yaml")

    def phase(self, name):
        return next(it["phase"] for it in self.target.get("/v1/vm-imports", 7443)["items"] if it["name"] == name)

    def runs_on(self, name):
        return [where for where in self.sites() if where.show(f"vm show {name}")["host"] is not None]

    def open_backups(self, vm):
        return [it for it in self.site.json("GET", f"vms/{vm}/backups").get("backup", []) if it["phase"] == "ready"]

    def kill_at_each_write(self, line, check, stride=1):
        """Runs the step again and again, and kills it one write later each time, until it ends by itself."""
        for kills, limit in enumerate(range(1, 100_000, stride)):
            writes = iter(range(limit - 1, -100_000, -1))

            def count(writes=writes):
                if next(writes) == 0:
                    self.process.kill()

            def intercept(request):
                response = request.forward()
                if request.command in ["POST", "PUT", "DELETE"] and request.path.startswith(API):
                    count()
                return response

            self.engine.intercept, self.relay.on_write = intercept, count
            code, outcomes, text = self.attempt(line)
            self.reset_faults()
            check()
            if code == 0:
                return kills, outcomes
            self.assertEqual(code, -9, text)
        raise AssertionError("the step never ends")
