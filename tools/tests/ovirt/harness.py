"""One site for all tests: three hosts on a LAN, with the name and certificate of a former engine."""

import atexit
import functools
import http.client
import json
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import ovirtsdk4 as sdk
from ovirtsdk4 import types

REPOSITORY = Path(__file__).resolve().parents[3]
TESTSITE = REPOSITORY / "tools/tests/testsite.py"
BINARIES = Path(os.environ["QUORATE_PROGRAMS"])
HOSTS = {"n1": "10.0.0.1", "n2": "10.0.0.2", "n3": "10.0.0.3"}
ENGINE = "engine.example.test"
PROXY = "10.0.0.200"
SETTINGS = f"""allowed_paths = ['/var/lib/quorate/images']
trusted_proxies = ['{PROXY}']
[ovirt]
listen = '0.0.0.0:443'
vnc_port = 5900"""
API = "/ovirt-engine/api"
USER, PASSWORD = "admin@internal", "p&ss word+%1:ü-long"
MIB = 1 << 20
HAS_KVM = os.access("/dev/kvm", os.R_OK | os.W_OK)
with_kvm = unittest.skipUnless(HAS_KVM, "it runs a guest, and /dev/kvm cannot be opened")
# Without KVM, each host's mount namespace has an empty file in its place. A start is then accepted, and its VMM fails.
KVM_PLACEHOLDER = """mount --rbind /dev /media; mount -t tmpfs none /dev
    ln -s /media/* /dev; rm -f /dev/kvm; touch /dev/kvm
"""


def sh(lines, **options):
    done = subprocess.run(["sh", "-ec", lines], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, f"{lines}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def until(what, condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)
    return result


def succeeds(action):
    try:
        action()
    except (AssertionError, OSError):
        return False
    return True


class Site:
    def __init__(self):
        assert os.getppid() == 1, "start the tests with tools/tests/ovirt/run"
        self.dir, self.processes, self.used = Path(tempfile.mkdtemp(prefix="quorate-")), {}, "n1"
        self.dir.chmod(0o755)
        os.chdir(self.dir)
        atexit.register(self.close)
        for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
            del os.environ[name]
        Path("password").write_text(PASSWORD)
        sh(f"""mkdir -p one two three remote /run/netns; mount -t tmpfs none /run/netns; ip link set lo up
            ip link add lan address 02:00:00:00:00:99 up type bridge; ip address add 10.0.0.254/24 dev lan
            touch hosts; mount --bind hosts /etc/hosts
            as --32 -o writer.o {REPOSITORY}/jepsen/lab/domains/writer.s; objcopy -O binary writer.o writer.raw
            truncate -s 16M writer.raw
            new='openssl req -x509 -nodes -days 90 -newkey ec -pkeyopt ec_paramgen_curve:P-256'
            $new -subj /CN=engine-ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign
            $new -subj /CN={ENGINE} -keyout engine.key -out engine.pem -CA ca.pem -CAkey ca.key \
                -addext subjectAltName=DNS:{ENGINE} -addext basicConstraints=CA:FALSE
            cat ca.pem >>engine.pem""")
        sh(f"""echo QUORATE_TEST_DEVICE_ROOT={self.dir}/devices >environment
            mkdir -p devices/sys/bus; cd devices/sys/bus; mkdir -p usb/devices/1-4 pci/devices/0000:04:00.0/net/eth1
            echo 0781 >usb/devices/1-4/idVendor; echo 5583 >usb/devices/1-4/idProduct
            cd pci/devices/0000:04:00.0; echo 0x8086 >vendor; echo 0x10c9 >device; echo 0x020000 >class
            echo 7 >sriov_totalvfs; echo 0 >sriov_numvfs; ln -s groups/12 iommu_group""")
        for name, address in HOSTS.items():
            sh(f"""mkdir {name}; touch {name}/no-cgroups; ip netns add {name}
                ip link add {name} up master lan type veth peer eth0 netns {name}
                ip netns exec {name} sh -ec 'ip link set lo up; ip link add br0 up type bridge
                    ip link set eth0 up master br0; ip address add {address}/24 dev br0'""")
            self.testsite("configure", name, address, SETTINGS)
            self.start(name)
            if name == "n1":
                self.testsite("init", name, "--no-network")
            else:
                self.testsite("join", name, self.dir / "n1")
        for line in [
            "site certificate set --cert engine.pem --key engine.key",
            "user create admin --password-file password",
            "role grant admin --user admin",
            f"storage add one --shared {self.dir}/one",
            f"storage add two --shared {self.dir}/two",
            "network create ovirtmgmt --vlan none",
        ]:
            self.cli(line)
        self.token = self.cli("user token admin")
        self.tls = ssl.create_default_context(cafile="ca.pem")
        self.use("n2")

    def close(self):
        self.testsite("kill", ".")
        shutil.rmtree(self.dir, ignore_errors=True)

    def testsite(self, subcommand, name, *arguments):
        sh(shlex.join(map(str, [TESTSITE, subcommand, self.dir / name, *arguments])))

    def start(self, name):
        namespace = ["ip", "netns", "exec", name, "sh", "-ec", ("" if HAS_KVM else KVM_PLACEHOLDER) + 'exec "$@"', "sh"]
        self.processes[name] = subprocess.Popen([*namespace, TESTSITE, "run", self.dir / name, str(os.getpid())])
        self.testsite("wait", name, self.processes[name].pid)

    def use(self, name):
        """Points the engine's name at a host, or at an address."""
        self.used = name
        Path("hosts").write_text(f"127.0.0.1 localhost\n{HOSTS.get(name, name)} {ENGINE}\n")
        until(f"{name} has the certificate", lambda: succeeds(lambda: self.request("GET", "/ca.crt")))

    def cli(self, line, host=None):
        """By default through the host that serves the clients, which has applied their writes."""
        host = host or self.used
        return sh(shlex.join([f"{BINARIES}/quorate", "--socket", f"{host}/run/hostd.sock", *shlex.split(line)]))

    def show(self, line):
        response = json.loads(self.cli(f"-o json {line}"))
        return response.get("item", response.get("items", response))

    def content(self, disk):
        self.cli(f"disk download {disk} downloaded")
        content = Path("downloaded").read_bytes()
        os.remove("downloaded")
        return content

    def request(self, method, path, body=None, token=None, source="", **headers):
        """Returns the status, the body and the headers. /v1 and /metrics go to Quorate's own port."""
        port = 7443 if path.startswith(("/v1", "/metrics")) else 443
        connection = http.client.HTTPSConnection(ENGINE, port, context=self.tls, source_address=(source, 0))
        headers = {"Authorization": f"Bearer {token or self.token}", **headers}
        headers = {name.replace("_", "-"): value for name, value in headers.items() if value}
        try:
            connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, headers)
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace"), response.headers
        finally:
            connection.close()

    def json(self, method, path, body=None):
        status, text, _ = self.request(method, f"{API}/{path}", body, Accept="application/json")
        assert status < 300, f"{method} {path}: {text}"
        return json.loads(text)

    def kill_leader(self):
        """The next request meets an election. The host stays down until `heal`, unless the client talks to it."""
        self.heal()
        leader = until("there is a leader", lambda: self.show("status")["member"]["leader_name"])
        self.processes[leader].kill()
        self.processes[leader].wait()
        if leader == self.used:
            self.heal()

    def heal(self):
        for name, process in self.processes.items():
            process.send_signal(signal.SIGCONT)
            if process.poll() is not None:
                self.start(name)
                until(f"{name} is a member", lambda name=name: succeeds(lambda: self.cli("host list", name)))
        self.use(self.used)

        def are_up():
            status, text, _ = self.request("GET", "/v1/hosts?consistency=linearizable")
            return status == 200 and all(host["status"] == "Up" for host in json.loads(text)["items"])

        def leader_of(name):
            return json.loads(self.cli("status -o json", name))["member"]["leader_name"]

        until("all hosts are up", are_up)
        # A restarted host is still up in the log, but rejects forwarded transfers until the leader has reconnected.
        until("all hosts have the same leader", lambda: {*map(leader_of, self.processes)} == {leader_of(self.used) or ""})


site = functools.cache(Site)


class Case(unittest.TestCase):
    def setUp(self):
        self.site = site()
        self.connection = sdk.Connection(
            url=f"https://{ENGINE}{API}", username=USER, password=PASSWORD, ca_file="ca.pem"
        )
        self.addCleanup(self.connection.close)
        self.addCleanup(self.site.heal)
        self.system = self.connection.system_service()
        self.vms, self.disks = self.system.vms_service(), self.system.disks_service()

    def guest(self, name, options=""):
        """A stopped VM whose guest keeps writing its disk. It is powered off after the test."""
        self.site.cli(f"vm create {name} --image writer.raw --storage one --firmware bios --memory 64MiB {options}")
        self.addCleanup(lambda: (self.site.heal(), self.site.cli(f"vm stop {name} --power-off --wait")))
        return self.vms.vm_service(self.vms.list(search=f"name={name}")[0].id)

    def blank(self, name, **elements):
        vm = types.Vm(
            name=name, cluster=types.Cluster(name="Default"), template=types.Template(name="Blank"), **elements
        )
        return self.vms.vm_service(self.vms.add(vm).id)

    def reach(self, service, status):
        until(f"the status is {status}", lambda: str(service.get().status) == status)

    def fails(self, code, text, action, *arguments, **options):
        with self.assertRaises(sdk.Error) as raised:
            action(*arguments, **options)
        self.assertIn(text, str(raised.exception))
        self.assertEqual(raised.exception.code, code)


def new_disk(name, domain="one", **elements):
    defaults = {"format": types.DiskFormat.COW, "provisioned_size": 8 * MIB}
    return types.Disk(name=name, storage_domains=[types.StorageDomain(name=domain)], **(defaults | elements))


def names(items):
    return [item.name for item in items]


def by_name(service, name):
    return next(item for item in service.list() if item.name == name)
