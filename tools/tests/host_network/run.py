#!/usr/bin/env python3
"""Changes the networks of real Debian hosts under ifupdown, NetworkManager and systemd-networkd, with mistakes, killed
processes and power cuts. After each failure the host must have its former network and files, and be up in its site.

It needs root. By default the hosts are containers in private namespaces, and each network manager has its own site.
With --emulated they are the three hosts of a lab, and also get bonds and VLANs.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
from hosts import Host
from machines import GATEWAY, PACKAGES, Containers, Emulated, Failure, mac, port, until

MANAGERS = ("ifupdown", "NetworkManager", "networkd")
TRIAL = "quorate-network-trial.service"
APPLIED = "/run/quorate-network/applied"
VERDICT = "/run/quorate-network/verdict.json"
# A request fails while a host stalls, or is reconnecting after a reboot. A trial is never repeated.
RETRY = """errors=$(mktemp -p /run)
for attempt in $(seq 20); do "$@" 2>$errors && exit
    grep -q "tries the change" $errors || ! grep -Eq "no leader|no quorum|not respond" $errors && break; sleep 3
done; cat $errors >&2; exit 1"""


def expect(found, expected):
    if found != expected:
        raise Failure(f"expected {expected!r}, found {found!r}")


def expect_text(text, expected):
    if expected not in text:
        raise Failure(f"expected {expected!r} in {text!r}")


def form_site(hosts):
    hosts[0].sh("quorate init --no-network --wait")
    for host in hosts[1:]:
        host.sh(f"quorate join --wait {hosts[0].sh('quorate token create')}")
    # Loading the overlay's modules stops an emulated host for so long that the others take it for lost.
    if not hosts[0].machines.is_emulated:
        hosts[0].sh("quorate network create default --encrypt off")


class Changes:
    """The changes of one host. `via` is the host on which the administrator works."""

    def __init__(self, host, via):
        self.host, self.via, self.machines = host, via, host.machines
        via.sh(f"echo '{RETRY}' >/root/retry")
        self.network = "sh /root/retry quorate host network"
        self.set = f"{self.network} set {host.name}"
        self.short = "--timeout 20s" if self.machines.is_emulated else "--timeout 10s"
        self.bridge = f"--interface br0,bridge={host.nics[0]},{host.management}"
        # The switch's port of the last NIC is in no bridge, like a port in the wrong VLAN.
        self.cut_off = f"--discard --interface {host.nics[0]} --interface {host.nics[2]},{host.management}"
        self.remember()

    def remember(self):
        self.state = (self.host.network(), self.host.files())

    def disconnect_spare(self):
        self.machines.switch(f"ip link set {port(self.host.number, 2)} nomaster")

    def view(self):
        return self.via.query(f"host network show {self.host.name}")["item"]

    def wait_until_up(self):
        until("hostd has started", lambda: self.host.attempt("quorate host list").returncode == 0)
        listed = lambda: {host["status"] for host in self.via.query("host list")["items"]}
        until("all hosts are up", lambda: listed() <= {"Up", "Maintenance"})

    def enter_maintenance(self):
        self.via.sh(f"quorate host maintenance {self.host.name} --wait")
        until("the host is not the SPM", lambda: self.host.name not in self.via.sh("quorate storage spm"))

    def keeps(self, options, command=None):
        self.via.sh(f"{command or self.set} {options}")
        self.host.log(f"kept: {command or ''}{options}")
        self.wait_until_up()
        self.remember()

    def fails(self, options, expected):
        done = self.via.attempt(f"{self.set} {options}")
        self.host.log(done.stderr.strip())
        expect_text(done.stderr, expected)
        expect((done.returncode, "incomplete" in done.stderr), (1, False))
        self.host.expect_state(*self.state)
        self.wait_until_up()

    def start(self, options, condition, action):
        """Starts a change, and runs `action` on the host as soon as the shell condition holds there."""
        self.host.sh("rm -rf /run/quorate-network/[av]* /run/acted")
        watcher = f"until {condition}; do sleep 0.01; done; {action}; touch /run/acted"
        self.host.sh(f"echo '{watcher}' >/run/watcher; systemd-run --quiet sh /run/watcher")
        self.via.sh(f"systemd-run --quiet --property StandardError=truncate:/run/change.log {self.set} {options}")
        try:
            until(f"`{condition}` holds", lambda: self.host.attempt("test -e /run/acted").returncode == 0)
        except Failure as failure:
            raise Failure(f"{failure}; the command printed: {self.via.sh('cat /run/change.log')}") from None

    def outcome(self):
        until("the change has ended", lambda: self.view()["pending"] is None)
        self.wait_until_up()
        return self.view()["last"]["failure"]

    def expect_rollback(self, expected):
        failure = self.outcome()
        self.host.log(f"rolled back: {failure}")
        expect_text(failure or "", expected)
        expect("incomplete" in failure, False)
        self.host.expect_state(*self.state)

    def mistakes(self):
        host, nics = self.host, self.host.nics
        self.fails(
            f"--interface br0,bridge={nics[0]},address={host.ip}/24", f"would drop the default route via {GATEWAY}"
        )
        self.fails(f"--interface br0,bridge={nics[0]},address=10.77.0.99/24", "lacks the host's cluster address")
        self.fails(
            f"{self.bridge},address={GATEWAY}/24".replace(f"gateway={GATEWAY}", "gateway=10.77.0.250"),
            "another machine responds",
        )
        self.disconnect_spare()
        self.fails(f"{self.cut_off} {self.short}", "no host responds in 10.77.0.0/24")
        self.fails(
            f"{self.bridge.replace(GATEWAY, '10.77.0.250')} {self.short}", "no response from the gateway 10.77.0.250"
        )

    def small_mtu(self, definitions):
        """The other host has jumbo frames, and this one's switch ports have not."""
        holder = self.via.holder()
        self.via.sh(f"ip link set {holder} mtu 9000")
        self.machines.switch("; ".join(f"ip link set {port(self.via.number, nic)} mtu 9000" for nic in (0, 1)))
        self.fails(f"{definitions},mtu=9000 {self.short}", "packets of 9000 bytes")
        self.via.sh(f"ip link set {holder} mtu 1500")
        self.machines.switch("; ".join(f"ip link set {port(self.via.number, nic)} mtu 1500" for nic in (0, 1)))

    def crashes(self):
        host = self.host
        self.disconnect_spare()
        self.start(
            f"{self.cut_off} {self.short}", f"test -e {APPLIED}", "systemctl kill --kill-whom=main --signal=KILL hostd"
        )
        self.expect_rollback("hostd")
        self.start(
            f"{self.bridge} {self.short}",
            f"test -e {host.file_of('br0')}",
            "systemctl kill --kill-whom=main --signal=STOP hostd",
        )
        until("the trial has ended without hostd", lambda: host.attempt(f"systemctl is-failed {TRIAL}").returncode == 0)
        host.expect_state(*self.state)
        host.sh("systemctl kill --signal=CONT hostd")
        self.expect_rollback("hostd stopped or hung")
        written = f"test -e {host.file_of(host.nics[2])}"
        self.start(self.cut_off, written, f"systemctl kill --kill-whom=main --signal=KILL {TRIAL}")
        self.expect_rollback("the trial was stopped")

    def power_cuts(self, steps):
        written = f"test -e {self.host.file_of(self.host.nics[2])}"
        conditions = {
            "switching": written,
            "checking": f"test -e {APPLIED}",
            "rolling back": f"test -e {VERDICT} && ! test -e /etc/quorate/network/reserve",
        }
        for step in steps:
            self.disconnect_spare()
            self.host.log(f"power cut while {step}")
            self.start(f"{self.cut_off} {self.short}", conditions[step], f"systemctl kill --signal=STOP {TRIAL}")
            self.host.cut_power()
            self.expect_rollback("rebooted during the trial")

    def gateway_outside_subnet(self):
        """With a /32, the other host is reached through a route, which needs no forwarding by the switch."""
        host, nic, original = self.host, self.host.nics[0], self.state
        peer = f"route={self.via.ip}/32@{self.via.ip}@7"
        definition = f"--discard --interface {nic},address={host.ip}/32,gateway={GATEWAY},metric=70,{peer}"
        self.fails(definition, "add onlink")
        self.keeps(f"{definition},onlink")
        routes = {(it["dst"], it["gateway"], it["metric"]) for it in host.ip_json("route") if "gateway" in it}
        expect(routes, {("default", GATEWAY, 70), (self.via.ip, self.via.ip, 7)})
        expect_text(self.via.sh(f"quorate host network show {host.name}"), f"metric=70,onlink,{peer}")
        self.fails(f"--interface {nic},address={host.ip}/32,gateway={GATEWAY},onlink,{peer}", "drop the metric 70")
        self.release(original)

    def expect_after_boot(self):
        self.host.cut_power()
        self.host.expect_state(*self.state)
        self.wait_until_up()

    def expect_link(self, name, expected):
        expect(self.state[0][0].get(name), expected)

    def bridge_and_release(self):
        host, nics = self.host, self.host.nics
        if host.manager == "ifupdown":
            # The networkd backend also takes interfaces from NetworkManager, and gives them back.
            host.sh(f"""printf '[main]\\ndns=none\\n' >/etc/NetworkManager/conf.d/dns.conf; nmcli general reload
                nmcli connection add type ethernet con-name storage ifname {nics[1]} ip4 10.{host.number}.1.1/24
                nmcli connection up storage""")
            self.remember()
        if host.manager == "NetworkManager":
            host.sh("nmcli connection modify lan ethtool.feature-gro off")
            self.remember()
            self.fails(self.bridge, f"drop the setting ethtool.feature-gro of {nics[0]};")
            host.sh("nmcli connection modify lan remove ethtool")
            self.remember()
        original = self.state
        storage = f"--interface {nics[1]},address=10.{host.number}.1.1/24,address=fd00:{host.number}::1/64,mtu=9000"
        self.keeps(f"{self.bridge},route=203.0.113.0/24@{GATEWAY} {storage}")
        self.expect_link(nics[0], (1500, "br0", []))
        self.expect_link("br0", (1500, None, [f"{host.ip}/24"]))
        self.expect_link(nics[1], (9000, None, [f"10.{host.number}.1.1/24", f"fd00:{host.number}::1/64"]))
        expect(self.state[0][1], [("203.0.113.0/24", GATEWAY, "br0"), ("default", GATEWAY, "br0")])
        expect((host.sh("cat /sys/class/net/br0/address"), self.state[1][-1]), (mac(host.number, 0), original[1][-1]))
        self.expect_after_boot()

        self.fails(
            f"--interface br0,bridge={nics[0]},address={host.ip}/24 --interface {nics[1]},address=10.{host.number}.1.1/24",
            f"drop the gateway {GATEWAY}, the route to 203.0.113.0/24, the address fd00:{host.number}::1/64, the MTU 9000",
        )
        self.via.sh("quorate network create lan --uplink br0 --uplink " + f"{self.via.name}=none")
        self.fails(f"--remove br0 --interface {nics[0]},{host.management} {self.short}", "network lan no longer works")
        self.via.sh("quorate network delete lan")

        host.sh(f"echo '# edited' >>{host.file_of('br0')}; systemctl restart hostd")
        until(
            "the edit raises an alarm",
            lambda: f"were edited: {host.file_of('br0')}" in self.via.attempt("quorate status").stdout,
        )
        self.remember()
        self.fails(f"--remove {nics[1]}", "would drop the edits in")
        self.keeps(f"--remove {nics[1]} --discard")
        self.expect_link(nics[1], (1500, None, []))
        expect(self.view()["edited"], [])
        self.release(original)

    def release(self, original):
        self.keeps("", f"{self.network} release {self.host.name}")
        self.state = original
        self.host.expect_state(*original)

    def stack(self, kind, ports):
        self.host.stack(kind, ports)
        self.wait_until_up()
        self.remember()

    def existing_bridge(self):
        self.stack("bridge", self.host.nics[:1])
        original, same = self.state, self.bridge.replace("br0", "up0")
        self.fails(self.bridge, "would drop the interface up0;")
        self.fails(f"{same.replace(GATEWAY, '10.77.0.250')} {self.short}", "no response from the gateway")
        self.keeps(f"{self.bridge} --discard")
        # networkd still creates the devices of its other files, but leaves them empty and down.
        self.expect_link("up0", (1500, None, []) if self.host.manager == "networkd" else None)
        self.expect_after_boot()
        self.release(original)

    def existing_bond(self, is_thorough):
        """Needs Debian's kernel."""
        host, nics = self.host, self.host.nics
        self.stack("bond", nics[:2])
        original, bond = self.state, f"--interface up0,bond={nics[0]}+{nics[1]}"
        self.disconnect_spare()
        self.fails(f"{bond}+{nics[2]},{host.management} {self.short}", f"with {nics[2]} active, no host responds")
        self.fails(
            f"{bond} --interface up0.20,{host.management} {self.short}", "no host responds in 10.77.0.0/24 on up0.20"
        )
        if is_thorough:
            self.fails(f"{bond},mode=802.3ad,{host.management} {self.short}", "does not aggregate all members")
            self.small_mtu(f"{bond},{host.management}")
        holder = self.via.holder()
        self.via.sh(f"ip link add v30 link {holder} up type vlan id 30; ip address add 10.30.0.254/24 dev v30")
        self.keeps(
            f"{bond} --interface br0,bridge=up0,{host.management} --interface up0.30,address=10.30.0.{host.number}/24"
        )
        for name, expected in {nics[0]: "up0", nics[1]: "up0", "up0": "br0"}.items():
            self.expect_link(name, (1500, expected, []))
        self.expect_after_boot()
        self.via.sh(f"ping -c1 -w20 10.30.0.{host.number}; ip link delete v30")
        self.release(original)


def test_manager(host, via):
    changes = Changes(host, via)
    changes.wait_until_up()
    if not host.machines.is_emulated:
        changes.fails("--interface eth9", "has no NIC eth9")
    changes.fails(changes.bridge, "first run `quorate host maintenance")
    changes.enter_maintenance()
    if host.machines.is_emulated:
        # Only ifupdown depends on udev, and the checks do not depend on the network manager.
        changes.power_cuts(["checking"] if host.manager == "ifupdown" else [])
        changes.existing_bond(is_thorough=host.manager == "ifupdown")
    else:
        changes.mistakes()
        changes.small_mtu(changes.bridge)
        changes.crashes()
        changes.power_cuts(["switching", "checking", "rolling back"])
        changes.bridge_and_release()
        changes.expect_after_boot()
        changes.gateway_outside_subnet()
        changes.existing_bridge()
    via.sh(f"quorate host activate {host.name} --wait")
    expect(via.sh("quorate -o json events --kind HostFenced,HostPowerOrdered").count("Host"), 0)


def test_single_host(host, is_long):
    """No other host can test a change, so the administrator does. Also has the faults that need no second host."""
    changes = Changes(host, host)
    changes.enter_maintenance()
    original = changes.state
    host.sh("printf '\\tpost-up echo hunter2\\n' >>/etc/network/interfaces.d/lan")
    changes.remember()
    changes.fails(changes.bridge, "the option `post-up` of eth0 (/etc/network/interfaces.d/lan:1);")
    host.sh("sed -i /post-up/d /etc/network/interfaces.d/lan")
    changes.remember()
    changes.fails(f"{changes.bridge} {changes.short}", "it was not confirmed within 10 s")

    def start(options=""):
        host.sh(f"systemd-run --quiet {changes.set} {changes.bridge} {options}")
        until(
            "the change awaits a confirmation",
            lambda: (changes.view()["pending"] or {}).get("step") == "awaits_confirmation",
        )

    start()
    expect_text(host.attempt(f"quorate host activate {host.name}").stderr, "its network is being changed")
    expect_text(host.sh(f"quorate host network cancel {host.name}"), "it was cancelled")
    host.expect_state(*original)

    host.log("the disk fills up during a trial")
    host.sh("cp -a /etc /run/etc; mount -t tmpfs -o size=16m none /etc; cp -a /run/etc/. /etc")
    start()
    host.attempt("cat /dev/zero >/etc/filler")
    host.sh(f"quorate host network cancel {host.name}")
    host.expect_state(*original)
    changes.fails(changes.bridge, "No space left on device")
    host.sh("umount --lazy /etc")

    start()
    expect_text(host.sh(f"quorate host network confirm {host.name}"), "changed")
    expect(host.network()[0]["br0"], (1500, None, [f"{host.ip}/24"]))
    if is_long:
        host.log("the change does not work after a boot")
        host.sh("printf '[NetDev]\\nName=br0\\nKind=vrf\\n' >/etc/systemd/network/00-quorate-br0.netdev")
        host.cut_power()
        until(
            "the former network is restored",
            lambda: "has restored its former network" in host.attempt("quorate status").stdout,
            600,
        )
        # A guest that started in between would have lost its bridge.
        ended = host.sh("journalctl -b -o short-monotonic -u quorate-network-guard | grep 'all interfaces again'")
        started_us = host.sh("systemctl show --value -p ExecMainStartTimestampMonotonic hostd")
        if int(started_us) / 1e6 < float(ended[1 : ended.index("]")]):
            raise Failure(f"hostd started at {started_us} µs, before the guard had ended: {ended}")
    else:
        expect_text(host.attempt("hostd network release").stderr, "removes the definitions of br0")
        # A release that cannot restore a file must stay repeatable.
        host.sh("mount --bind /etc/network/interfaces.d/lan /etc/network/interfaces.d/lan")
        expect_text(host.attempt("hostd network release --yes").stderr, "cannot write /etc/network/interfaces.d/lan")
        host.sh("umount /etc/network/interfaces.d/lan; hostd network release --yes")
        host.sh("systemctl restart hostd")
        until(
            "the log follows the host",
            lambda: "manages no interface" in host.attempt(f"quorate host network show {host.name}").stdout,
        )
    host.expect_state(*original)


def test_firewalld(host, via):
    for machine in (via, host):
        machine.sh("""systemctl enable --now firewalld; firewall-cmd --permanent --zone=work --add-service=quorate
            firewall-cmd --reload; nmcli connection modify lan connection.zone work""")
    form_site([via, host])
    # A port forward sets the network up without a running guest. Its gateway stands in for one.
    via.sh("touch /srv/kernel; quorate vm create web --kernel /srv/kernel")
    via.sh("quorate network forward create 8080 web:80")
    inside = "nsenter --net=/run/quorate/netns/default.1"

    def reaches_outside():
        return host.attempt(f"{inside} ping -c1 -W2 {GATEWAY}").returncode == 0

    def is_forwarded():
        return "refused" in via.attempt(f"timeout 5 bash -c ': </dev/tcp/{host.ip}/8080'").stderr

    def has_alarm():
        return "firewalld rejects" in host.attempt("quorate status").stdout

    until("the network has outbound access", reaches_outside)
    host.sh(f"""{inside} nft 'add table ip test; add chain ip test in {{ type filter hook prerouting priority -200; }}
        add rule ip test in tcp dport 8080 reject with tcp reset'; firewall-cmd --reload""")
    expect((reaches_outside(), is_forwarded()), (True, True))
    host.log("NAT and the port forward work after a reload")

    policy = "/usr/lib/firewalld/policies/quorate-outbound.xml"
    host.sh(f"mv {policy} /root/policy; firewall-cmd --reload")
    expect(reaches_outside(), False)
    until("the missing policy raises an alarm", has_alarm)
    host.sh(f"mv /root/policy {policy}; firewall-cmd --reload")
    until("the alarm ends", lambda: reaches_outside() and not has_alarm())

    changes = Changes(host, via)
    changes.enter_maintenance()
    original = changes.state
    changes.keeps(changes.bridge)
    expect(host.sh("firewall-cmd --quiet --reload; firewall-cmd --get-zone-of-interface=br0"), "work")
    changes.release(original)
    expect(host.sh(f"firewall-cmd --get-zone-of-interface={host.nics[0]}"), "work")


def with_journal(host, test, *arguments):
    try:
        test(host, *arguments)
    except Failure as failure:
        host.log(f"{failure}\n{host.journal()}")
        raise Failure(f"{host.name} ({host.manager}): {failure}") from None


def in_containers(machines, managers, is_long):
    def site(index):
        if index == len(MANAGERS):
            host = Host(machines, 9, "ifupdown")
            form_site([host])
            return with_journal(host, test_single_host, is_long)
        via, host = Host(machines, 2 * index + 1, "networkd"), Host(machines, 2 * index + 2, MANAGERS[index])
        form_site([via, host])
        return with_journal(host, test_manager, via)

    with ThreadPoolExecutor(len(MANAGERS) + 1) as pool:
        sites = [pool.submit(site, index) for index, name in enumerate((*MANAGERS, "single")) if name in managers]
    if failures := [f"{site.exception()}" for site in sites if site.exception()]:
        raise Failure("\n\n".join(failures))


def in_lab(machines, managers):
    with ThreadPoolExecutor(len(MANAGERS)) as pool:
        hosts = list(pool.map(lambda index: Host(machines, index + 1, MANAGERS[index]), range(len(MANAGERS))))
    form_site(hosts)
    for index, host in enumerate(hosts):
        if host.manager in managers:
            with_journal(host, test_manager, hosts[index - 1])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=lambda path: Path(path).resolve(), help="the directory of the built programs")
    parser.add_argument("--emulated", action="store_true", help="use the lab's emulated hosts")
    parser.add_argument("--long", action="store_true", help="also wait for the check after a boot (containers only)")
    parser.add_argument("--firewalld", action="store_true", help="run only a site with firewalld (containers only)")
    parser.add_argument("--only", action="append", choices=(*MANAGERS, "single"), help="run only this site")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    packages = PACKAGES + (",firewalld" if options.firewalld else "")
    if not options.inside:
        namespaces = []
        if not options.emulated:
            Containers.base_root(options.programs, packages)
            namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with tempfile.TemporaryDirectory(prefix="quorate-host-network-") as directory:
            return subprocess.run(
                [*namespaces, sys.executable, *sys.argv, "--inside", directory], check=False
            ).returncode
    os.umask(0o022)
    places = (options.programs, options.inside)
    machines = Emulated(*places) if options.emulated else Containers(*places, packages)
    managers = options.only or (*MANAGERS, "single")
    try:
        if options.emulated:
            in_lab(machines, managers)
        elif options.firewalld:
            via, host = (Host(machines, number, "NetworkManager") for number in (1, 2))
            with_journal(host, test_firewalld, via)
        else:
            in_containers(machines, managers, options.long)
    except Failure as failure:
        print(f"FAILED {failure}", file=sys.stderr)
        return 1
    finally:
        machines.close()
    print("host-network: ok")
    return 0


if __name__ == "__main__":
    sys.exit(main())
