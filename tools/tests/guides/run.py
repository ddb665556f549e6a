#!/usr/bin/env python3
"""Runs the `quorate` and `dwhd` commands in the console blocks of docs/guides.

Each guide has a scenario below and gets a new single-host site. The scenario creates the files and objects that the
guide assumes, and lists the guide's examples in order: `run` executes one, and `parse` only checks its options and
records why it cannot run. An example that the scenario does not list fails the test. Other commands, such as
`systemctl`, are ignored.

The test needs root, because each site runs in private network, mount and PID namespaces. Only loopback is reachable
there, the bridges of the examples do not touch this machine, and no guest outlives the test.
"""

import argparse
import base64
import hashlib
import json
import lzma
import os
import re
import shlex
import ssl
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import zlib
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[3]
GUIDES = REPOSITORY / "docs/guides"
TESTSITE = REPOSITORY / "tools/tests/testsite.py"
PROGRAMS = ("quorate", "dwhd")
TIMEOUT_S = 30
PARALLEL_SITES = 3

# Reasons why an example is only parsed.
SECOND_HOST = "needs a second machine"
BMC = "needs a BMC"
NFS = "needs an NFS server"
S3 = "needs an S3 server"
FUSE = "needs FUSE and KVM; tools/tests/cli/backup/live.rs runs it"
GUESTFS = "needs libguestfs; tools/tests/cli/backup/files.rs runs it"
SECOND_SITE = "needs a second site; tools/tests/cli/backup/standby.rs runs it"
CEPH = "needs a Ceph cluster or GlusterFS"
SAN = "needs iSCSI or Fibre Channel LUNs"
DM_CRYPT = "needs dm-crypt; tools/tests/cli/storage/encryption.rs runs it"
IOMMU = "needs an IOMMU and spare devices; the lab scenario `passthrough` runs it"
LDAP = "needs an LDAP server"
HOST_ROOT = "upgrades or reboots the machine"
INTERACTIVE = "is interactive"
NO_KVM = "/dev/kvm is missing or not accessible"
HAS_KVM = os.access("/dev/kvm", os.R_OK | os.W_OK)

# The guides use n2 wherever a command names a host.
HOST = "n2"
API = "https://127.0.0.1:7443"
MOCK_PORT = 8443
MOCK = f"https://127.0.0.1:{MOCK_PORT}"
# The test guest is a BIOS boot sector, and some nested KVMs cannot run UEFI firmware.
BIOS = {"--image": "--firmware bios --image"}
# Errors that clear when a background job, such as the cleanup after a deletion, has finished.
BUSY = ("is in progress; run", "a job is writing", "the disk has changed;", "uses it; run `quorate backup wait")

# The shell stays PID 1 to reap orphans. When it exits, the kernel kills whatever is left in the namespace.
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-ec"]
NAMESPACE_SETUP = """
mount -t sysfs none /sys
for dir in /sys/fs/cgroup /run/systemd; do [ ! -d $dir ] || mount -t tmpfs none $dir; done
ip link set lo up
for bridge in br0 br1; do ip link add $bridge up type bridge; done
"$@"
exit
"""

PROXMOX_VM = """name: web1
memory: 128
scsi0: local-lvm:vm-101-disk-0,size=1M
net0: virtio=52:54:00:00:01:01,bridge=vmbr0
"""
LIBVIRT_VM = """<domain type="kvm">
  <name>web1</name><memory unit="MiB">128</memory><vcpu>1</vcpu><os><type>hvm</type></os>
  <devices>
    <disk type="file" device="disk">
      <driver type="qcow2"/><source file="/var/lib/libvirt/images/web1.qcow2"/><target dev="vda" bus="virtio"/>
    </disk>
    <interface type="network">
      <mac address="52:54:00:00:01:02"/><source network="default"/><model type="virtio"/>
    </interface>
  </devices>
</domain>
"""
VMWARE_VM = """<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:ovf="http://schemas.dmtf.org/ovf/envelope/1"
  xmlns:r="http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData">
  <References><File ovf:href="db1.vmdk" ovf:id="file1"/></References>
  <DiskSection><Disk ovf:capacity="1048576" ovf:diskId="disk1" ovf:fileRef="file1"/></DiskSection>
  <VirtualSystem ovf:id="app"><Name>app</Name><VirtualHardwareSection>
    <Item><r:ResourceType>3</r:ResourceType><r:VirtualQuantity>1</r:VirtualQuantity></Item>
    <Item><r:AllocationUnits>byte * 2^20</r:AllocationUnits><r:ResourceType>4</r:ResourceType>
      <r:VirtualQuantity>128</r:VirtualQuantity></Item>
    <Item><r:HostResource>ovf:/disk/disk1</r:HostResource><r:ResourceType>17</r:ResourceType></Item>
    <Item><r:Connection>VM Network</r:Connection><r:ResourceType>10</r:ResourceType></Item>
  </VirtualHardwareSection></VirtualSystem>
</Envelope>
"""


class Failure(Exception):
    """An example or a fixture did not have the expected result."""


@dataclass
class Example:
    location: str
    command: str

    def invocations(self) -> list[list[str]]:
        """The arguments of each `quorate` or `dwhd` call in the command, without redirections."""
        lexer = shlex.shlex(self.command, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        calls: list[list[str]] = [[]]
        for token in lexer:
            if token in ("&&", "||", "|", ";", "<", ">", ">>", "("):
                calls.append([])
            elif calls[-1] or not re.fullmatch(r"sudo|\w+=.*", token):
                calls[-1].append(token)
        return [call for call in calls if call and call[0] in PROGRAMS]


def extract(guide: Path) -> list[Example]:
    """Returns the examples of a guide. A line without a prompt is output, unless it continues a command."""
    examples: list[Example] = []
    in_block = False
    for number, line in enumerate(map(str.strip, guide.read_text().splitlines()), 1):
        location = f"docs/guides/{guide.name}:{number}"
        if line.startswith("```"):
            in_block = line == "```console"
        elif in_block and examples and examples[-1].command.endswith("\\"):
            examples[-1].command = examples[-1].command[:-1] + line
        elif in_block and (prompt := re.match(r"\w*[#$] ", line)):
            examples.append(Example(location, line[prompt.end() :]))
        elif in_block and line.startswith("quorate "):
            raise Failure(f"{location}: the command has no prompt")
    return [example for example in examples if example.invocations()]


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {TIMEOUT_S} s waiting until {what}")
        time.sleep(0.05)


def domain_metadata(share: Path) -> bytes:
    """The bodies of a share's metadata records, each a DEFLATE stream after a 4 KiB label (hostd/storage/src/metadata.rs)."""
    try:
        return b"".join(zlib.decompress(path.read_bytes()[4096:], wbits=-15) for path in share.glob("*/*/rec/*/*"))
    except (OSError, zlib.error):
        # hostd is replacing a record.
        return b""


class MockHandler(SimpleHTTPRequestHandler):
    """Serves images and OpenID Connect metadata from files, and accepts webhook deliveries."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Guide:
    """The remaining examples of one guide, and the site on which they run."""

    def __init__(self, name: str, programs: Path, directory: Path) -> None:
        self.examples = extract(GUIDES / name)
        self.location = f"docs/guides/{name}"
        self.results: list[tuple[str, str, str]] = []
        self.dir = directory
        self.hostd: subprocess.Popen[bytes] | None = None
        self.env = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "HOME": str(directory),
            "TMPDIR": str(directory),
            "SSL_CERT_FILE": f"{directory}/mock-ca.pem",
            "QUORATE_SOCKET": f"{directory}/run/hostd.sock",
            "QUORATE_PROGRAMS": str(programs),
            "QUORATE_TEST_TIME_SCALE": os.environ.get("QUORATE_TEST_TIME_SCALE", ""),
            "QUORATE_DATABASE": f"sqlite:{directory}/dwh.db",
        }
        self.replacements = {
            "/var/lib/quorate": str(directory),
            "/root/": f"{directory}/root-",
            "https://example.com": MOCK,
            "https://id.example.com": MOCK,
            "https://images.example": MOCK,
        }
        # The guests have no operating system, so they ignore the power button.
        settings = f'data_dir = "{directory}/state"\nrun_dir = "{directory}/run"\n[timers]\nshutdown_ms = 100'
        self.testsite("configure", "127.0.0.1:7443", settings)

    # Examples

    def run(
        self, start: str, prints: str = "", *, status: int = 0, guest: bool = False, swap: dict[str, str] | None = None
    ) -> None:
        """Runs the next example, which must exit with `status` and print a match of the regular expression `prints`.

        `guest` marks an example that needs KVM, and `swap` replaces placeholders in the command.
        """
        if guest and not HAS_KVM:
            self.parse(start, NO_KVM, outcome="skipped")
            return
        command = self.next_example(start).command
        for old, new in (self.replacements | (swap or {})).items():
            command = command.replace(old, new)
        self.check(command, prints, status)
        self.results.append(("run", self.location, ""))

    def parse(self, start: str, reason: str, outcome: str = "only parsed") -> None:
        """Checks the subcommand and options of the next example. `--help` is last, so that they are parsed first."""
        for call in self.next_example(start).invocations():
            self.sh(shlex.join([*call, "--help"]))
        self.results.append((outcome, self.location, reason))

    def next_example(self, start: str) -> Example:
        if not self.examples:
            raise Failure(f"the scenario lists `{start}`, but the guide has no more examples")
        example = self.examples.pop(0)
        self.location = example.location
        if not example.command.removeprefix("quorate ").startswith(start):
            raise Failure(f"the scenario lists `{start}` here; update it to run or parse `{example.command}`")
        return example

    # Commands and checks

    def attempt(self, command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["bash", "-eo", "pipefail", "-c", command],
            cwd=self.dir,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )

    def sh(self, command: str, status: int = 0) -> str:
        """Runs a command, checks its exit status and returns its stdout. Retries while a background job blocks it."""
        attempts = []

        def is_done() -> bool:
            attempts.append(self.attempt(command))
            return attempts[-1].returncode == 0 or not any(busy in attempts[-1].stderr for busy in BUSY)

        until(f"no job blocks `{command}`", is_done)
        result = attempts[-1]
        if result.returncode != status:
            raise Failure(f"`{command}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
        return result.stdout

    def check(self, command: str, prints: str, status: int = 0) -> None:
        output = self.sh(command, status)
        if not re.search(prints, output):
            raise Failure(f"the output of `{command}` does not match {prints!r}:\n{output}")

    def wait_for(self, command: str, prints: str) -> None:
        until(f"`{command}` prints {prints!r}", lambda: re.search(prints, self.attempt(command).stdout))

    def json(self, arguments: str) -> Any:
        return json.loads(self.sh(f"quorate -o json {arguments}"))

    def expect(self, actual: object, expected: object) -> None:
        if actual != expected:
            raise Failure(f"expected {expected!r}, found {actual!r}")

    def expect_spec(self, vm: str, **expected: object) -> None:
        spec = self.json(f"vm show {vm}")["item"]["spec"]
        self.expect({key: spec.get(key) for key in expected}, expected)

    def names(self, noun: str) -> list[str]:
        return sorted(item["name"] for item in self.json(f"{noun} list")["items"])

    # Fixtures

    def write(self, name: str, content: str | bytes) -> None:
        path = self.dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)

    def testsite(self, subcommand: str, *arguments: str) -> None:
        self.sh(shlex.join([str(TESTSITE), subcommand, str(self.dir / HOST), *arguments]))

    def start_hostd(self) -> None:
        self.hostd = subprocess.Popen([TESTSITE, "run", self.dir / HOST, str(os.getpid())], env=self.env)
        self.testsite("wait", str(self.hostd.pid))

    def stop_hostd(self) -> None:
        if self.hostd:
            self.hostd.kill()
            self.hostd.wait()

    def site(self, *vms: str, domain: str = "data") -> None:
        """Creates the site with a shared domain and stopped VMs, and the disk image `debian-13.qcow2`."""
        # The boot sector halts: cli; hlt; jmp to the hlt.
        self.write("boot.raw", (b"\xfa\xf4\xeb\xfd".ljust(510, b"\0") + b"\x55\xaa").ljust(1 << 20, b"\0"))
        self.sh("mkdir run images shared; qemu-img convert -f raw -O qcow2 boot.raw debian-13.qcow2")
        self.start_hostd()
        self.testsite("init")
        if domain:
            self.sh(f"quorate storage create {domain} --shared ~/shared")
        for vm in vms:
            self.bootable_vm(vm)

    def bootable_vm(self, name: str) -> None:
        self.sh(f"quorate vm create {name} --image boot.raw --firmware bios --memory 64MiB")

    def diskless_vm(self, name: str) -> None:
        self.sh(f"quorate vm create {name} --kernel ~/images/vmlinuz --memory 64MiB")

    def power_off(self, vm: str) -> None:
        self.sh(f"quorate vm stop {vm} --power-off --wait")

    def ssh_key(self) -> None:
        key = base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + os.urandom(32)).decode()
        self.write(".ssh/id_ed25519.pub", f"ssh-ed25519 {key} admin\n")

    def mock_server(self) -> None:
        """Serves the site's directory at MOCK. Call this before `site`, so that hostd trusts the certificate."""
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        self.sh(f"{request} -subj /CN=ca -keyout mock-ca.key -out mock-ca.pem")
        self.sh(
            f"{request} -subj /CN=mock -keyout mock.key -out mock.pem -CA mock-ca.pem -CAkey mock-ca.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        )
        endpoints = {key: f"{MOCK}/{key}" for key in ("authorization_endpoint", "token_endpoint", "jwks_uri")}
        metadata = {"issuer": f"{MOCK}/realms/it"} | endpoints
        self.write("realms/it/.well-known/openid-configuration", json.dumps(metadata))
        self.write("jwks_uri", '{"keys": []}')
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.dir / "mock.pem", self.dir / "mock.key")
        server = ThreadingHTTPServer(("127.0.0.1", MOCK_PORT), partial(MockHandler, directory=str(self.dir)))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def corp_directory(self) -> None:
        """Creates the directory `corp`. The guides use LDAP for it, but roles do not depend on the protocol."""
        self.sh(f"quorate directory set-oidc corp --issuer {MOCK}/realms/it --client-id quorate")

    def credentials(self, token_file: str) -> str:
        return f"--server {API} --ca state/identity/ca.pem --token-file {token_file}"

    def as_member(self, user: str, group: str) -> dict[str, str]:
        """Creates a user in a local group, and returns the `swap` that runs an example as that user."""
        self.sh(f"quorate user create {user} --group {group}; quorate user token {user} > {user}.token")
        return {"quorate ": f"quorate {self.credentials(f'{user}.token')} "}

    def new_token_id(self) -> str:
        return str(self.json("token create --purpose viewer")["id"])

    def parse_nfs(self, start: str, directory: str, prints: str = "") -> None:
        """Parses an NFS example, then runs it on a shared directory, because later examples need its result."""
        command = self.examples[0].command if self.examples else ""
        self.parse(start, NFS)
        self.check(re.sub(r"--nfs \S+", f"--shared ~/{directory}", command), prints)

    def import_ovirt_domain(self) -> None:
        self.sh(f"mkdir ovirt; truncate -s 16M base.raw; {REPOSITORY}/jepsen/lab/domains/make-ovirt-domain ovirt base.raw")
        self.parse_nfs("--dry-run storage import old", "ovirt", "web, win")
        self.parse_nfs("storage import old", "ovirt")
        self.check("quorate vm list", r"\nwin ")


def cloud_init(g: Guide) -> None:
    g.site(domain="")
    g.ssh_key()
    g.write("web1.yaml", "#cloud-config\ntimezone: Asia/Seoul\n")
    g.run("vm create web1", guest=True, swap=BIOS)
    if HAS_KVM:
        g.wait_for("quorate vm list", r"web1 +Up")
        g.check("quorate -o json vm show web1", "Asia/Seoul")
    g.write("web1.password", b"first-boot-password\n")
    g.run("vm set web1 --password-file", guest=True)


def high_availability(g: Guide) -> None:
    g.site("web1", "test4")
    g.run("vm set web1 --ha")
    g.run("vm show web1")
    g.check("quorate vm list", r"web1 .* yes ")
    g.run("token create")
    g.sh("test -s token.txt")
    g.parse("join --witness", SECOND_HOST)
    # web1 stays down, so the probe is never sent.
    g.run("vm set web1 --probe")
    g.check("quorate vm show web1", "healthz")
    g.parse("fence-device create n2 ipmi", BMC)
    g.parse("fence-device test", BMC)
    g.run("host maintenance", "Maintenance")
    g.sh(f"quorate host activate {HOST} --wait")
    for command in ("storage set san", "storage reservations", "vm set db"):
        g.parse(command, SAN)
    g.run("simulate host-failure")
    g.parse("host fence", SECOND_HOST)
    g.run("vm start test4", guest=True)
    g.run("site fencing disarm")
    g.check("quorate status", "disarmed")
    g.run("site fencing arm")
    g.expect("disarmed" in g.sh("quorate status"), False)


def history(g: Guide) -> None:
    g.site(domain="")
    g.diskless_vm("web1")
    g.sh("dwhd catchup")
    g.run("report uptime", "web1")
    g.run("report capacity", "CAPACITY")
    g.run("dwhd query", r"web1.*Down")
    g.run("site history", r"yes +unavailable")
    g.run("token create")
    g.sh(f"dwhd {g.credentials('history.token')} catchup")
    g.run('dwhd query "VACUUM')
    g.check("dwhd --database sqlite:root-dwh.db query 'SELECT name FROM v1_vm_names'", "web1")


def hosts(g: Guide) -> None:
    g.site(domain="")
    g.parse("host add", SECOND_HOST)
    g.run("fence-device create n2 kdump")
    g.run("host maintenance", "Maintenance")
    g.parse("site upgrade", HOST_ROOT)
    g.run("host set n2 --rename")
    g.expect(g.names("host"), ["kvm2"])
    g.sh(f"quorate host set kvm2 --name {HOST}")
    g.parse("host set n2 --address", SECOND_HOST)
    g.parse("host fence", SECOND_HOST)
    g.sh(f"quorate host activate {HOST} --wait")
    g.run("host maintenance")
    g.parse("host delete", SECOND_HOST)
    g.parse("join", SECOND_HOST)
    g.run("fence-device test", "kdump")


def managing_vms(g: Guide) -> None:
    g.site()
    g.ssh_key()
    g.write("debian-13.iso", (bytes(32768) + b"\x01CD001\x01").ljust(1 << 20, b"\0"))
    g.run("vm create web1", swap=BIOS)
    g.expect_spec("web1", vcpus=2, memory_mib=2048)
    g.run("vm show web1", "br0")
    g.run("vm create db1", swap=BIOS)
    g.run("vm start db1", "Up", guest=True)
    g.parse("vm vnc db1", INTERACTIVE)
    g.run("vm set db1 --cdrom")
    g.power_off("db1")
    g.run("vm start db1 --cdrom", "Up", guest=True)
    g.expect_spec("db1", cdroms=[""])
    g.power_off("db1")
    g.run("vm set db1 --cdrom disk:")
    g.expect_spec("db1", boot_order=["CD1", "root"])
    g.run("vm set db1 --cdrom none")
    g.run("vm set db1 --smbios")
    for example, hardware in (("vm create erp1", ("sata", "e1000e")), ("vm set erp1", (None, None))):
        g.run(example, swap={"--size": "--firmware bios --size"})
        spec = g.json("vm show erp1")["item"]["spec"]
        g.expect((spec["disks"][0].get("bus"), spec["nics"][0].get("model")), hardware)
    g.write("autounattend.xml", b"<unattend/>")
    g.run("vm set erp1 --os windows")
    g.expect_spec("erp1", unattend="<unattend/>")
    g.run("vm set erp1 --no-unattend")
    g.write("erp1.password", b"first-boot-password\n")
    g.run("vm set erp1 --sysprep")
    g.expect_spec("erp1", password="******")
    g.run("template create")
    g.run("vm create web2")
    g.expect_spec("web2", vcpus=2, memory_mib=2048)
    g.run("vm start web1", "Up", guest=True)
    g.parse("vm console", INTERACTIVE)
    g.run("vm vnc web1 --screenshot", guest=True)
    if HAS_KVM:
        g.expect((g.dir / "web1.png").read_bytes()[:4], b"\x89PNG")
    g.run("vm set web1 --vcpus")
    g.expect_spec("web1", vcpus=4, memory_mib=4096)
    # A guest cannot have more vCPUs than this machine has threads.
    g.sh("quorate vm set web1 --vcpus 1")
    if HAS_KVM:
        g.sh("quorate vm stop web1 --power-off --wait && quorate vm start web1 --wait")
    g.run("disk create")
    g.run("disk attach")
    g.run("vm hotplug")
    g.run("vm show", "br1")
    g.run("snapshot create")
    g.run("vm stop", "Down", guest=True, swap={"vm stop": "vm stop --power-off"})
    g.sh("quorate vm set web1 --memory 1GiB")
    g.run("snapshot restore")
    g.expect_spec("web1", memory_mib=4096)
    g.run("vm start", "Up", guest=True)
    g.run("snapshot delete")
    g.parse("vm migrate", SECOND_HOST)
    g.run("vm list", rf"web1 +Up +{HOST}" if HAS_KVM else "web1")
    g.run("vm stop web1", "still running", status=1, guest=True, swap={"web1": "web1 2>&1"})
    g.run("vm stop web1 --timeout", "still running", status=1, guest=True, swap={"10m": "1s 2>&1"})
    g.run("vm stop web1 --power-off", "Down", guest=True)
    g.run("vm delete")
    g.run("disk list", "web1-data")
    g.run("disk delete")
    g.expect([disk for disk in g.names("disk") if disk.startswith("web1")], [])


def monitoring(g: Guide) -> None:
    g.site(domain="")
    g.run("token create")
    bearer = '"Authorization: Bearer $(cat quorate.token)"'
    g.check(f"curl -fsS --cacert state/identity/ca.pem -H {bearer} {API}/metrics", "quorate_hosts")


def moving_to_quorate(g: Guide) -> None:
    g.site()
    for step in ["plan", "apply", "sync", "status", "cutover", "rollback", "finish"]:
        g.parse(f"import ovirt https://engine {step}", "needs an engine; tools/tests/ovirt runs it")
    g.import_ovirt_domain()
    g.write("101.conf", PROXMOX_VM)
    g.run("import 101.conf", swap={"vmbr0=br0": "vmbr0=br0 --images ~/images"})
    g.sh("cp debian-13.qcow2 images/web1-scsi0.qcow2")
    g.run("disk adopt")
    g.check("quorate disk list", "web1")
    g.sh("quorate vm delete web1; qemu-img convert -O vmdk debian-13.qcow2 db1.vmdk")
    g.write("app.ovf", VMWARE_VM)
    with tarfile.open(g.dir / "app.ova", "w", format=tarfile.USTAR_FORMAT) as ova:
        for name in ("app.ovf", "db1.vmdk"):
            ova.add(g.dir / name, name)
    g.run("import app.ova", "br0")
    g.expect("app" in g.names("vm"), False)
    g.run("import app.ova")
    g.expect_spec("app", memory_mib=128)
    g.write("web1.xml", LIBVIRT_VM)
    g.run("import web1.xml")
    g.sh("cp debian-13.qcow2 images/web1-vda.qcow2; quorate disk adopt web1 --storage data")
    g.run("disk upload")
    g.run("vm create db1")
    g.check("quorate vm show db1", "00:50:56:12:34:56")
    g.run("vm show web1", "br0")
    g.run("vm start", "Up", guest=True)
    g.run("vm vnc", guest=True)
    g.run("vm set")
    g.check("quorate vm list", r"web1 .* Always +yes ")


def placement(g: Guide) -> None:
    g.site(domain="")
    g.diskless_vm("dns1")
    g.diskless_vm("dns2")
    g.run("affinity create")
    g.check("quorate affinity list", r"apart .* dns., dns.")
    g.run("affinity violations")
    g.run("cluster set Default --policy power-saving")
    g.check("quorate cluster list", r"power_saving\+power-off \(reserve 1\)")


def memory(g: Guide) -> None:
    g.site(domain="")
    g.diskless_vm("db1")
    g.run("cluster set")
    g.run("vm set")
    g.check("quorate vm show db1", r"guaranteed memory: +4 GiB")
    g.run("cluster set")
    g.check("quorate cluster list", r"150%\+ballooning\+ksm")


def cpu_pinning(g: Guide) -> None:
    g.site(domain="")
    g.diskless_vm("db1")
    until("the host reports its topology", lambda: "numa node" in g.attempt(f"quorate host show {HOST}").stdout)
    g.run("host show")
    g.run("vm set")
    g.check("quorate vm show db1", r"cpu policy: +dedicated\s+numa nodes: +2")


def backup(g: Guide) -> None:
    g.site("web1", "db1")
    g.replacements["/mnt/backup/quorate"] = f"{g.dir}/vault"
    g.run("backup repository create vault")
    g.parse("backup repository create nas", NFS)
    g.parse("backup repository create offsite", S3)
    g.run("backup repository confirm")
    g.run("backup repository set vault --bandwidth")
    g.run("backup repository rotate-key")
    g.sh("quorate backup repository confirm vault --key-file sheet.txt")
    g.run("backup create", "is complete")
    g.replacements["3f9c01d2"] = json.loads(g.attempt("quorate backup list -o json").stdout)["items"][0]["id"]
    g.sh("quorate disk create web1-cache --size 1MiB; quorate disk attach web1-cache web1")
    g.run("disk set web1-cache")
    g.sh("quorate vm set db1 --add-tag db")
    g.run("backup schedule create nightly", "2 VMs daily at 02:00 Europe/Berlin")
    g.run("backup schedule create databases", "1 VM every 1h")
    g.wait_for("quorate backup tasks --all", "expire vault +done")
    g.run("backup status", r"db1 +protected")
    g.sh("dwhd catchup")
    g.run("report backups", r"vault +db1 +completed +[0-9a-f]{64} +1048576 ")
    g.run("backup schedule preview")
    g.run("backup set", "updated")
    g.sh("quorate backup schedule delete nightly; quorate backup schedule delete databases")
    g.bootable_vm("app1")
    g.bootable_vm("pg1")
    g.run("backup create app1 pg1", r"backup group \d+ is complete")
    group = {"812": str(json.loads(g.attempt("quorate backup list app1 -o json").stdout)["items"][0]["group"]["id"])}
    g.run("backup schedule create shop", "0 VMs every 1h")
    g.sh("quorate backup schedule delete shop")
    g.run("backup list --group", "pg1", swap=group)
    g.run("backup restore app1", "restored", swap=group)
    g.run("backup restore pg1", "restored", swap=group)
    g.run("backup list", "web1")
    g.run("backup restore web1 --as")
    g.run("backup restore web1 --overwrite")
    g.sh("quorate vm delete db1")
    g.run("backup restore db1")
    g.sh("quorate template create db1 debian")
    g.run("backup create debian", "is complete")
    g.run("backup restore debian@1")
    for command in ("backup restore db1 --live", "vm stop db1", "job cancel", "snapshot restore db1"):
        g.parse(command, FUSE)
    g.sh("quorate vm delete db1")
    g.parse("backup files", GUESTFS)
    g.parse("backup extract", GUESTFS)
    g.sh("quorate backup repository delete vault")
    g.run("backup repository import")
    g.run("backup list", "db1")
    g.run("backup restore db1")
    g.sh("quorate disk download db1-root db1.raw; cmp db1.raw boot.raw")
    g.run("backup repository set")
    g.run("backup verify", "no damage")
    g.run("backup repository verify", "no damage")
    g.run("backup repository prune")
    g.run("backup list --removed", "protected, before the upgrade")
    g.run("backup repository rebuild-ledger")


def immutable_backups(g: Guide) -> None:
    g.site("web1")
    g.replacements["/mnt/offsite/quorate"] = f"{g.dir}/offsite"
    g.sh(f"quorate backup repository create vault --directory {g.dir}/vault; quorate backup create web1")
    g.run("backup repository create offsite")
    g.run("backup repository set")
    g.wait_for("quorate backup tasks --all", "expire offsite +done")
    g.run("backup repository copy")
    g.run("backup repository settings", r"offsite .* vault +30d,12m")
    g.check("quorate backup list --repository offsite", "web1")
    g.parse("backup repository create locked", S3)
    g.parse("backup repository maintain", S3)
    g.parse("backup repository undelete", S3)


def restore_drills(g: Guide) -> None:
    g.site("web1")
    g.sh(f"quorate backup repository create vault --directory {g.dir}/vault")
    g.parse("backup drill web1", FUSE)
    g.parse("backup drill web1 --console-text", FUSE)
    g.run("backup schedule set")
    g.check("quorate backup schedule list", r"DRILL\n.* (7d|1w)")
    g.parse("backup drill web1 --last", FUSE)
    g.run("backup drill web1 --dismiss")


def site_restore(g: Guide) -> None:
    g.site("web1")
    g.replacements["/mnt/backup/quorate"] = f"{g.dir}/vault"
    g.env["QUORATE_HOSTD_CONFIG"] = f"{g.dir}/{HOST}/hostd.toml"
    g.sh("quorate backup repository create vault --directory ~/vault >sheet.txt")
    until("the domain metadata lists the disk", lambda: b"web1-root" in domain_metadata(g.dir / "shared"))
    g.run("site backup", "vault +current")
    g.stop_hostd()
    g.sh("mv state lost-state")
    g.run("site restore", "former domain:? +data --shared", status=1)
    g.run("site restore")
    g.start_hostd()
    g.wait_for("quorate host list", rf"{HOST} .* Up ")
    g.parse_nfs("storage import", "shared")
    g.run("backup restore-lost")
    g.run("site resume")
    g.sh("quorate disk download web1-root web1.raw; cmp web1.raw boot.raw")


def second_site(g: Guide) -> None:
    g.site("web1", "db1")
    g.sh("quorate backup repository create vault --directory ~/vault")
    g.run("standby enable", "db1 +primary .* no schedule")
    g.run("backup schedule create")
    for example in ("backup repository import", "standby create", "backup schedule create"):
        g.parse(example, SECOND_SITE)
    g.run("standby list", "web1 +primary")
    for example in ("simulate site-failure", "standby failover", "standby failover", "standby failover --all"):
        g.parse(example, SECOND_SITE)
    g.run("standby unblock")


def clusters(g: Guide) -> None:
    g.site()
    g.diskless_vm("build1")
    g.bootable_vm("base")
    g.sh("quorate template create base debian-13; quorate network create backend --encrypt off")
    g.run("cluster create")
    g.run("host set", swap={"n4": HOST})
    g.run("vm set")
    g.run("role grant")
    g.run("cluster set")
    for _ in range(3):
        g.run("role grant operator")
    g.check("quorate role list --all", r"developers@local +operator +network backend")
    g.run("quota set")
    g.run("quota list", r"lab +1 of 64 ")


def projects(g: Guide) -> None:
    g.site()
    g.sh("quorate vm create web1 --size 1MiB --firmware bios --memory 64MiB --storage data")
    g.sh("quorate network create backend --encrypt off; quorate security-group create baseline")
    g.sh("quorate backup repository create vault --directory ~/vault")
    g.run("project create")
    g.run("role grant")
    g.run("project show", r"group developers@local \(admin\)")
    g.run("--project shop disk create", swap={"10GiB": "1MiB"})
    g.run("project assign")
    g.check("quorate project list", r"shop +1 of 64 ")
    g.run("network set")
    g.check("quorate network show backend", "baseline")


def data_centers(g: Guide) -> None:
    g.site(domain="")
    only_host = {"n4": HOST}
    g.run("data-center create")
    g.run("cluster create")
    g.run("host maintenance", swap=only_host)
    g.wait_for("quorate data-center list", r"Default +1 +1 +- ")
    g.run("host set", swap=only_host)
    g.run("host activate", swap=only_host)
    g.parse_nfs("storage create", "shared")
    g.run("vm create", swap={"20GiB": "1MiB"})
    g.run("vm stop", swap={"vm stop": "vm stop --power-off"})
    g.run("storage detach")
    g.run("data-center set")
    g.run("storage activate")
    g.run("vm set")
    g.check("quorate data-center list", r"Default .* east-data\n")
    g.run("role grant")


def portal(g: Guide) -> None:
    g.site(domain="")
    g.run("web", re.escape(f"{API}/#signin="))
    g.run("disk upload", swap={"FILE": "boot.raw", "DISK": "uploaded"})
    g.expect(g.names("disk"), ["uploaded"])


def recovery(g: Guide) -> None:
    g.site("web1")
    # The metadata is written in the background, and the import at the end reads nothing else.
    until("the domain metadata lists the disk", lambda: b"web1-root" in domain_metadata(g.dir / "shared"))
    g.stop_hostd()
    # A child of hostd holds the lock between its fork and its exec.
    g.sh("flock state/hostd.lock true")
    data_dir = {"quorate site recover": "quorate site recover --data-dir ~/state"}
    g.run("site recover", "last log entry", status=1, swap=data_dir)
    g.run("site recover --all-other-hosts-are-off", swap=data_dir)
    g.start_hostd()
    until("the recovery is in the log", lambda: not (g.dir / "state/identity/recovery").exists())
    g.wait_for("quorate host list", rf"{HOST} .* Up ")
    g.run("token create")
    g.parse("join", SECOND_HOST)
    g.run("storage activate")
    g.run("vm stop", "Down", swap={"vm stop": "vm stop --power-off"})
    g.run("storage delete")
    g.expect(g.names("disk"), [])
    g.parse_nfs("storage import", "shared")
    g.expect(g.names("disk"), ["web1-root"])


def ceph(g: Guide) -> None:
    for command in ("create fast", "create files", "set fast", "grow", "set fast", "reservations"):
        g.parse(f"storage {command}", CEPH)
    g.parse("vm set db", CEPH)
    g.parse("storage create gluster", CEPH)


def encryption(g: Guide) -> None:
    g.site()
    g.run("storage set")
    g.run("storage export-key")
    g.run("storage import-key", "your copy is valid")
    g.parse("disk create", DM_CRYPT)
    g.run("storage encryption")
    g.check("quorate storage encryption data", "encrypts new disks: +yes")
    g.parse("storage import-key", DM_CRYPT)


def san(g: Guide) -> None:
    for command in ("create san", "create fast", "set-portals", "set fast", "extend", "grow"):
        g.parse(f"storage {command}", SAN)
    g.parse("vm hotplug db", SAN)
    g.parse("lun create", SAN)
    g.parse("lun list", SAN)
    g.parse("vm hotplug node1", SAN)
    # Every `parse` relies on this behavior.
    g.expect(g.attempt("quorate storage grow san --no-such-option --help").returncode, 2)


def security(g: Guide) -> None:
    g.mock_server()
    g.site(domain="")
    g.corp_directory()
    g.diskless_vm("web1")
    g.parse("site upgrade", HOST_ROOT)
    g.run("role grant operator")
    g.run("role grant admin")
    g.check("quorate role list", r"alice@corp +operator +(?i:vm) web1")
    g.run("token create")
    g.run("user set")
    g.check("quorate user list", "alice@corp.*disabled")
    g.run("token list", "prometheus")
    g.run("token delete", "revoked", swap={"17": g.new_token_id()})
    g.run("events")
    g.sh("dwhd catchup")
    g.run("report changes", "web1")
    g.write("audit.secret", "0123456789abcdef0123\n")
    g.run("webhook create")
    g.expect(g.names("webhook"), ["audit"])


def sign_in(g: Guide) -> None:
    g.mock_server()
    g.site(domain="")
    g.corp_directory()
    g.sh(
        "openssl req -x509 -newkey rsa:2048 -noenc -keyout privkey.pem -out fullchain.pem -subj /CN=virt"
        " -addext subjectAltName=DNS:virt.example.com -addext basicConstraints=critical,CA:FALSE"
    )
    g.run("site certificate set")
    g.run("site certificate show", "virt.example.com")
    g.parse("login", "needs a terminal and a DNS name")
    g.parse("user totp reset", "needs a user with an authenticator app")
    token = g.new_token_id()
    g.run("token list", "viewer")
    g.run("token delete", "revoked", swap={"41": token})
    g.run("events --kind SignedIn")
    g.run("token list --limited")
    g.parse("directory set-filters", LDAP)
    g.run("role grant")
    g.parse("directory test", LDAP)
    g.run("events --kind RequestFailed")
    g.sh("quorate user set alice@corp --group ops")
    g.run("events --entity", "alice@corp")


def storage(g: Guide) -> None:
    g.mock_server()
    g.site(domain="")
    g.run("vm create web1", guest=True, swap=BIOS)
    if HAS_KVM:
        g.wait_for("quorate vm list", r"web1 +Up")
        g.power_off("web1")
        g.sh("quorate vm delete web1")
    g.parse_nfs("storage create", "shared")
    g.run("storage show", "Active")
    g.parse("vm rebind", SECOND_HOST)
    compressed = lzma.compress((g.dir / "boot.raw").read_bytes(), preset=0)
    g.write("debian-13.raw.xz", compressed)
    g.run("disk upload https", swap={"HEX": hashlib.sha512(compressed).hexdigest()})
    g.run("vm create web1", swap={"HEX": hashlib.sha256((g.dir / "debian-13.qcow2").read_bytes()).hexdigest()})
    for example in ("image-source create", "vm create web2", "image-source refresh"):
        g.parse(example, "the leader trusts only the system's CAs; the CLI tests refresh an image over http")

    g.bootable_vm("db1")
    g.sh("quorate snapshot create db1 monday")
    g.sh("quorate disk download db1-root db1.raw --snapshot monday")
    g.sh("""qemu-io -f qcow2 -c 'write -P 7 64K 512' "$(quorate disk paths db1-root | sed -n 1p)" """)
    g.run("snapshot create")
    g.run("disk download")
    g.expect((g.dir / "db1.raw").read_bytes()[64 << 10], 7)
    g.run("snapshot delete")

    g.sh("quorate vm create win1 --image boot.raw --tpm --secure-boot --os windows")
    g.run("vm export")
    g.sh("quorate vm delete win1")
    g.run("import win1.ova")
    g.expect_spec("win1", tpm=True, secure_boot=True)
    # The TPM needs UEFI, which may not run here, so this checks only that the start is accepted.
    g.run("vm start win1", guest=True, swap={"vm start": "vm start --no-wait"})
    g.power_off("win1")
    for disk in ("win1-root", "win1-efivars"):
        g.sh(f"quorate disk download {disk} {disk}.raw")
    g.sh("quorate vm delete win1")
    g.run("disk upload win1-root")
    g.run("disk upload win1-efivars")
    g.run("vm create win1")
    g.expect_spec("win1", tpm=True, secure_boot=True)
    g.parse("vm migrate", SECOND_HOST)

    disks = g.names("disk")
    g.run("storage detach")
    # This site also plays the new site.
    g.sh("quorate storage delete data")
    g.parse_nfs("storage import data", "shared")
    g.expect(g.names("disk"), disks)
    g.import_ovirt_domain()


def networks(g: Guide) -> None:
    g.site()
    g.sh("mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
    # The test's kernel may lack WireGuard, which `lab show network` covers.
    g.run("network create default", swap={"default": "default --encrypt off"})
    g.run("vm create web1", swap=BIOS | {" --start": ""})
    g.parse("vm ssh", INTERACTIVE)
    g.run("network show", r"10\.200\.0\.2 .* web1\.default\.internal")
    g.run("vm set")
    g.check("quorate network show default", r"1 of 4093[^$]*10\.200\.0\.10 ")
    g.run("network dhcp set")
    g.run("network dhcp show", r"DNS servers: +10\.200\.0\.10\nsearch domains: +corp\.example")
    g.run("network create backend", swap={"backend": "backend --encrypt off"})
    g.run("vm hotplug")
    g.check("quorate vm show web1", r"10\.50\.0\.2")
    g.run("vm hotunplug")
    g.run("network delete")
    g.run("vm nic web1 net0 --network", "is on network default")
    g.run("network set default --subnet")
    g.check("quorate network show default", r"1 of 16381")
    g.run("network set default --ipv6")
    g.check("quorate network show default", r"10\.200\.0\.10, fd[0-9a-f:]+::ac8:a ")
    g.run("network set default --allow")
    g.expect([(it["name"], it["allow"]) for it in g.json("network list")["items"]], [("default", ["192.0.2.20/32"])])
    g.run("network check", r"dns +10\.200\.0\.1 +ok")


def network_topologies(g: Guide) -> None:
    g.sh("ip address add 192.0.2.11/24 dev br0")
    g.site("lb1", "lb2")
    plain = {"network create": "network create --encrypt=false"}
    g.run("network create front", swap=plain)
    g.run("network create back", swap=plain)
    g.run("network show front", r"router: +shop\nrouted to: +back\n")
    for vm in ("lb1", "lb2"):
        g.sh(f"quorate vm hotplug {vm} --nic id=net0,network=front --no-wait")
        g.run(f"vm nic {vm}")
    g.run("network create lab", swap=plain)
    g.run("vm hotplug")
    g.check("quorate network show lab", r"layer 2 overlay\nMTU: +1386")
    g.wait_for(f"quorate host show {HOST}", r"192\.0\.2\.11")
    g.run("network set front --outbound-addresses")
    for project in ("red", "blue"):
        g.sh(f"quorate project create {project} --cluster Default")
        g.run(f"--project {project} network create", swap=plain)


def physical_networks(g: Guide) -> None:
    g.site()
    # The site is on loopback, which carries no VLAN; `lab show vlan` has one that works.
    g.run("network create lan20", "created")
    g.run("vm create web1", swap=BIOS | {" --start": ""})
    g.run("network show lan20", r"VLAN: +20[^$]*web1 +net0 ")
    g.sh("quorate vm hotplug web1 --nic id=old,bridge=br0 --no-wait")
    g.run("network adopt", "NICs moved: 1")
    g.run("network check", f"{HOST} +0 of 0 +ok")
    g.run("network profile set")
    g.run("vm hotplug")
    g.run("network profile set office tenant")
    g.run("vm nic web1 net1 --network")
    g.run("vm nic web1 net1 --addresses")
    g.check("quorate network show office", r"tenant: filter mac, address filter, isolated[^$]*192\.0\.2\.50/32")
    g.run("vm link web1 net1 down")
    g.check("quorate vm show web1", "network office, profile tenant, link down")
    g.run("vm link web1 net1 up")
    g.run("network mac-pool set")
    g.run("network mac-pool list", "0 of 65536")


def inbound_access(g: Guide) -> None:
    g.site("web1", "web2")
    g.sh("quorate network create default --encrypt off")
    for vm in ("web1", "web2"):
        g.sh(f"quorate vm set {vm} --nic id=net0,network=default")
    g.run("network forward create 8080")
    g.run("network forward create udp/51820")
    g.run("network forward create udp/10000-10100")
    g.run("network forward list", r"tcp/8080 +web1 +net0 +10\.200\.0\.2:80 ")
    g.run("network forward delete 8080")
    g.run("network forward delete udp/51820")
    g.run("network forward delete udp/10000-10100")
    g.run("network create office", "created")
    g.run("network floating range set")
    g.run("network floating create", r"192\.0\.2\.100 created for web1")
    g.run("network floating list", r"192\.0\.2\.100 +office +web1 ")
    g.run("network floating attach", "attached to web2")
    g.run("network floating detach")
    g.run("network floating delete")
    g.parse("site address set", "needs a LAN; the CLI's tests of inbound access have one")
    g.run("site address show", "no API address")
    g.run("site address delete")


def host_networking(g: Guide) -> None:
    g.site(domain="")
    g.run("host maintenance")
    g.run("host network show", "manages no interface")
    in_containers = "needs systemd; tools/tests/host_network runs it"
    g.parse("host network set", in_containers)
    g.run("host activate")
    g.parse("host network set", in_containers)
    g.parse("host network set", in_containers)
    g.parse("host network confirm", in_containers)
    g.parse("host network release", in_containers)
    g.parse("network role set", "needs a second subnet; the CLI's tests of host networking have one")
    g.run("network role list", "SUBNET")


def security_groups(g: Guide) -> None:
    g.site("web1", "db1")
    g.sh("quorate network create default --encrypt off")
    for vm in ("web1", "db1"):
        g.sh(f"quorate vm hotplug {vm} --nic id=net0,network=default --no-wait")
    for command in ("create web", "create db", "allow web", "allow db"):
        g.run(f"security-group {command}")
    g.run("vm nic web1 net0 --groups")
    g.run("vm nic db1")
    g.run("network explain", "allowed +inbound rules of db1: `in tcp 5432 from group web` of group db matches")
    g.run("security-group revoke")
    g.run("security-group show", r"rule: +in tcp 443\nrule: +out any\n")
    g.run("security-group deny")
    g.check("quorate network explain web1 db1:25 || true", "`deny out tcp 25` of group web")
    g.run("security-group revoke web deny")
    g.run("security-group address-set create")
    g.run("security-group allow web")
    g.run("security-group address-set set")
    g.check("quorate security-group address-set show office", r"198\.51\.100\.7")
    g.run("vm nic web1 net0 --rate-in")
    g.check("quorate vm show web1", "group=web, rate-in=100Mbit, rate-out=20Mbit")
    g.parse("vm capture", "it needs a running guest; the CLI's tests of networks have one")
    g.run("vm hotplug")


def troubleshooting(g: Guide) -> None:
    g.site("web1")
    g.run("simulate start", f"start on {HOST}" if HAS_KVM else "web1")
    g.run("vm why", "web1")
    g.run("vm show", "Down")
    g.run("host list", rf"{HOST} .* Up ")
    g.run("host show", "fencing")
    g.run("storage list", "data")
    g.run("storage show", "Active")
    g.run("events --entity", f"host/{HOST}")
    g.run("storage show", "Active")
    g.run("status", "1 of 1 up")
    g.run("events --kind")
    g.run("user list")
    g.parse("directory test", LDAP)
    g.sh("dwhd catchup")
    g.run("dwhd query")


def users(g: Guide) -> None:
    g.mock_server()
    g.site("web1", domain="san1")
    g.corp_directory()
    g.sh("quorate template create web1 debian13")
    g.sh("quorate pool set lab --template debian13 --size 1")
    g.parse("user create", INTERACTIVE)
    g.sh("quorate user create alice")
    g.run("role grant operator --user")
    g.check("quorate role list", r"alice@local +operator")
    g.run("role custom create")
    g.run("role grant helpdesk")
    g.check("quorate role list --all", r"support@local +helpdesk +cluster Default")
    g.run("role grant admin --group san-team")
    g.check("quorate role list --storage san1", r"san-team@corp +admin")
    # Directory groups get members only through a sign-in, so local groups with the same roles replace them.
    g.run("role grant operator --group developers")
    developer = g.as_member("developer", "developers")
    g.sh("quorate role grant operator --group developers --template debian13")
    g.run("vm create dev1", swap=developer)
    g.check("quorate role list --vm dev1", r"developer@local +admin")
    g.run("role grant operator --group students")
    student = g.as_member("student", "students")
    g.sh("quorate role grant operator --group students --pool lab")
    g.wait_for("quorate vm list", r"\nlab")
    g.run("pool take", "lab", guest=True, swap=student)
    g.run("user set")
    g.check("quorate user list", r"bob@corp .*ops@local")
    g.parse("directory set-ldap", LDAP)
    g.run("role grant admin --group 'virt")
    g.parse("directory test", LDAP)
    g.write("client.secret", "0123456789abcdef0123\n")
    g.run("directory set-oidc")
    g.run("role grant viewer")
    g.check("quorate role list", r"auditors@sso +viewer")
    g.sh("quorate user set alice@corp --group ops")
    g.run("events --actor")
    g.run("events --entity", "alice@corp")
    g.sh("dwhd catchup")
    g.run("report changes", "dev1")


def host_devices(g: Guide) -> None:
    for command in ("host devices", "device-mapping create", "vm set", "device-mapping show"):
        g.parse(command, IOMMU)
    for command in ("host set-vfs", "device-mapping create", "network profile set", "vm set"):
        g.parse(command, IOMMU)


def webhooks(g: Guide) -> None:
    g.mock_server()
    g.site(domain="")
    g.run("webhook create")
    g.run("webhook list", "chat")
    g.run("webhook list", "chat")
    g.run("webhook resend", swap={"812": "1"})


# The slowest scenarios are first, so that the parallel sites finish at about the same time.
SCENARIOS: dict[str, Callable[[Guide], None]] = {
    scenario.__name__.replace("_", "-") + ".md": scenario
    for scenario in (
        *(storage, managing_vms, recovery, moving_to_quorate, users, high_availability, cloud_init, history, hosts),
        encryption,
        *(monitoring, networks, physical_networks, placement, portal, san, security, sign_in, troubleshooting),
        *(security_groups, host_networking, inbound_access, webhooks, clusters, memory, data_centers),
        *(cpu_pinning, backup, restore_drills, site_restore, second_site, projects, host_devices),
        *(immutable_backups, network_topologies, ceph),
    )
}


def run_scenario(name: str, programs: Path, directory: Path) -> int:
    """Runs inside the namespaces. Prints the results to stdout as JSON, and a failure to stderr."""
    guide = Guide(name, programs, directory)
    try:
        if name in SCENARIOS:
            SCENARIOS[name](guide)
        if guide.examples:
            guide.location = guide.examples[0].location
            raise Failure(f"no scenario in tools/tests/guides/run.py runs or parses `{guide.examples[0].command}`")
    except (Failure, subprocess.TimeoutExpired) as failure:
        log = guide.attempt(f"tail -n 8 {HOST}/log").stdout
        print(f"FAILED {guide.location}: {failure}\nend of the hostd log:\n{log}", file=sys.stderr)
        return 1
    finally:
        guide.stop_hostd()
        print(json.dumps(guide.results))
    return 0


def run_in_namespaces(programs: Path, name: str) -> subprocess.CompletedProcess[str]:
    began = time.monotonic()
    # Not $TMPDIR, because hostd limits the length of `run_dir`.
    with tempfile.TemporaryDirectory(prefix="quorate-guide-", dir="/tmp") as directory:
        # Guests run as separate users and need access.
        os.chmod(directory, 0o755)
        script = [sys.executable, __file__, str(programs), name, "--site-dir", directory]
        command = [*NAMESPACES, NAMESPACE_SETUP, "sh", *script]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    print(f"{name}: {'FAILED' if result.returncode else 'ok'} in {time.monotonic() - began:.1f} s", flush=True)
    return result


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, metavar="PROGRAMS_DIR", help="directory with the built binaries")
    parser.add_argument("guides", nargs="*", metavar="GUIDE", help="a file name such as users.md; default: all")
    parser.add_argument("--site-dir", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    programs = args.programs.resolve()
    if args.site_dir:
        return run_scenario(args.guides[0], programs, args.site_dir)
    if os.geteuid() != 0:
        sys.exit("cannot create the namespaces for the sites; run this test as root")

    names = args.guides or [*SCENARIOS, *(path.name for path in GUIDES.glob("*.md") if path.name not in SCENARIOS)]
    with ThreadPoolExecutor(PARALLEL_SITES) as pool:
        finished = list(pool.map(partial(run_in_namespaces, programs), names))
    results = sorted(result for process in finished for result in json.loads(process.stdout or "[]"))
    for outcome, location, reason in results:
        if reason:
            print(f"{location}: {outcome}: {reason}")
    failures = [process.stderr for process in finished if process.returncode]
    counts = Counter(outcome for outcome, _, _ in results)
    summary = ", ".join(f"{counts[outcome]} {outcome}" for outcome in ("run", "only parsed", "skipped"))
    print(*failures, f"examples: {summary}; failed guides: {len(failures)}", sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
