//! Three hosts at 10.0.0.1 to 10.0.0.3 on a LAN, whose router 10.0.0.254 also stands for the Internet. The network `lan`
//! is 10.9.0.0/24, unencrypted.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use overlay::{Config, Overlay};
use statemachine::command::{Actor, Command, NetworkSettings};
use statemachine::project::ProjectId;
use statemachine::state::{GuestStatus, Nic, RunStrategy, VmSpec};
use statemachine::{HostId, State};
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::guest::Guest;
use crate::machine::Machine;

pub(crate) const INTERNET: &str = "198.51.100.1";
pub(crate) const MTU: u16 = 1390;

pub(crate) struct Host {
    pub id: HostId,
    pub machine: Machine,
    pub config: Config,
    overlay: Overlay,
}

impl Host {
    pub(crate) fn with<T: Send>(&mut self, work: impl FnOnce(&mut Overlay) -> T + Send) -> T {
        self.machine.run(|| work(&mut self.overlay))
    }

    /// Replaces the process. The new one has applied no state yet.
    pub(crate) fn restart(&mut self) {
        self.overlay = Overlay::new(self.config.clone());
    }

    /// Runs a command in the namespace of `lan`.
    pub(crate) fn in_network(&self, command: &str) -> String {
        self.machine.sh(&format!("nsenter --net={}/netns/lan.1 {command}", self.config.run_dir.display()))
    }
}

pub(crate) struct Site {
    pub cluster: Cluster,
    pub router: Machine,
    pub hosts: Vec<Host>,
    /// The owner of new VMs.
    pub project: Option<ProjectId>,
    directory: TempDir,
}

pub(crate) fn nic() -> Nic {
    Nic::on_network("net0", "lan")
}

/// Mounts a file over another, for the calling thread and those that it starts.
pub(crate) fn cover(path: &Path, with: &Path) {
    mount(Some(with), path, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
}

fn netd() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let program = test.ancestors().map(|directory| directory.join("quorate-netd")).find(|path| path.is_file());
    program.expect("quorate-netd is not built; run `make build`")
}

impl Site {
    pub(crate) fn new() -> Site {
        Site::of(3)
    }

    pub(crate) fn of(count: usize) -> Site {
        // The pins of namespaces must not outlive a test that is killed.
        unshare(CloneFlags::CLONE_NEWNS).expect("these tests need root");
        mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let (cluster, router) = (Cluster::of(count as u16), Machine::new());
        router.sh(&format!(
            "ip link add lan type bridge; ip address add 10.0.0.254/24 dev lan; ip link set lan up
             ip address add {INTERNET}/32 dev lo"
        ));
        let hosts = (1..=count).map(|number| {
            let (id, machine) = (cluster.host(number - 1), Machine::new());
            router.sh(&format!(
                "ip link add port{number} type veth peer eth0 netns {}; ip link set port{number} master lan up",
                machine.path()
            ));
            machine.sh(&format!(
                "ip address add 10.0.0.{number}/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.0.254"
            ));
            let (listen, run_dir) =
                (format!("10.0.0.{number}:7443").parse().unwrap(), directory.path().join(number.to_string()));
            fs::create_dir(&run_dir)
                .and_then(|()| fs::set_permissions(&run_dir, fs::Permissions::from_mode(0o711)))
                .unwrap();
            let config = Config { host: id, listen, run_dir, netd: netd() };
            Host { id, machine, overlay: Overlay::new(config.clone()), config }
        });
        let mut site = Site { hosts: hosts.collect(), cluster, router, project: None, directory };
        site.create_network("lan", "10.9.0.0/24");
        for host in site.hosts.iter().map(|host| host.id).collect::<Vec<_>>() {
            let boot = site.state().hosts.get(&host).unwrap().facts.boot;
            site.cluster
                .submit(Actor::Host(host), host, Command::ReportOverlay { host, boot, status: Box::default() })
                .unwrap();
        }
        site.update();
        site
    }

    pub(crate) fn create_network(&mut self, name: &str, subnet: &str) {
        let (subnet, mtu, encrypted) = (subnet.parse().ok(), Some(MTU), Some(false));
        let settings = NetworkSettings { subnet, mtu, encrypted, ..NetworkSettings::default() };
        self.cluster.root(Command::NetworkCreate { name: name.to_owned(), settings }).unwrap();
    }

    pub(crate) fn change_network(&mut self, settings: NetworkSettings) {
        self.cluster.root(Command::NetworkChange { name: "lan".to_owned(), settings }).unwrap();
        self.update();
    }

    pub(crate) fn state(&self) -> State {
        self.cluster.fold.state.clone()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn update(&mut self) {
        self.update_hosts(&Vec::from_iter(0..self.hosts.len()));
    }

    #[track_caller]
    pub(crate) fn update_hosts(&mut self, hosts: &[usize]) {
        let state = self.state();
        for host in hosts {
            let errors = self.hosts[*host].with(|overlay| {
                overlay.update(&state);
                overlay.errors()
            });
            assert_eq!(errors, BTreeMap::new());
        }
    }

    /// Defines a VM and gives it a permit on a host. No host has applied that yet.
    pub(crate) fn place(&mut self, name: &str, host: usize, nic: Nic) {
        self.place_with(name, host, vec![nic]);
    }

    pub(crate) fn place_with(&mut self, name: &str, host: usize, nics: Vec<Nic>) {
        let spec = VmSpec { nics, ..Cluster::spec(1, 64) };
        let definition = Cluster::definition(name, spec, RunStrategy::Manual);
        self.cluster.root(self.project.into_iter().fold(definition, Command::in_project)).unwrap();
        self.cluster.root(Command::VmStart { vm: self.cluster.vm(name), host: Some(self.hosts[host].id) }).unwrap();
        self.report_up(name);
    }

    /// Starts a guest, which configures itself by DHCP.
    pub(crate) fn boot(&mut self, name: &str, host: usize) -> Guest {
        self.boot_with(name, host, nic())
    }

    pub(crate) fn boot_with(&mut self, name: &str, host: usize, nic: Nic) -> Guest {
        self.place(name, host, nic.clone());
        self.update();
        let mut guest = Guest::new(nic.effective_mac(self.cluster.vm(name)), MTU);
        guest.plug(self.attach(name, host).unwrap());
        self.request_lease(&guest);
        guest
    }

    /// Runs a DHCP client, and returns the lease as `ADDRESS/PREFIX ROUTER DNS DOMAIN MTU`.
    pub(crate) fn request_lease(&self, guest: &Guest) -> String {
        let script = self.path("udhcpc.sh");
        let lines = "#!/bin/sh\n[ $1 = bound ] || exit 0\nip address replace $ip/$mask dev eth0\n\
            [ -z \"$router\" ] || ip route replace default via $router\necho \"lease: $ip/$mask $router $dns $domain $mtu\"\n";
        fs::write(&script, lines)
            .and_then(|()| fs::set_permissions(&script, fs::Permissions::from_mode(0o755)))
            .unwrap();
        let output = guest.sh(&format!("busybox udhcpc -i eth0 -f -n -q -t 20 -T 1 -O mtu -s {}", script.display()));
        output.lines().find_map(|line| line.strip_prefix("lease: ")).unwrap().to_owned()
    }

    pub(crate) fn attach(&mut self, name: &str, host: usize) -> Result<OwnedFd, overlay::Error> {
        self.attach_queues(name, host, 1).map(|mut queues| queues.remove(0))
    }

    pub(crate) fn attach_queues(
        &mut self,
        name: &str,
        host: usize,
        queues: u16,
    ) -> Result<Vec<OwnedFd>, overlay::Error> {
        let (state, vm) = (self.state(), self.cluster.vm(name));
        let nic = &state.vms.get(&vm).unwrap().spec.nics[0];
        self.hosts[host].with(|overlay| overlay.attach(vm, nic, queues)).map(|(descriptors, _)| descriptors)
    }

    pub(crate) fn host_of(&self, name: &str) -> usize {
        self.hosts.iter().position(|host| host.id == self.cluster.permit(name).host).unwrap()
    }

    /// Migrates a guest as hostd does. Only the hosts in `current` apply the events.
    pub(crate) fn migrate(&mut self, name: &str, guest: &mut Guest, to: usize, current: &[usize]) {
        let (vm, from, target) = (self.cluster.vm(name), self.host_of(name), self.hosts[to].id);
        let migration = self.cluster.root(Command::VmMigrate { vm, host: Some(target) }).unwrap().seq.into();
        self.update_hosts(current);
        let tap = self.attach(name, to).unwrap();
        let flows = self.hosts[from].with(|overlay| overlay.export_flows(vm)()).unwrap();
        self.hosts[to].with(|overlay| overlay.import_flows(vm, flows)()).unwrap();
        self.copy_connections(vm, from, to, false);
        let paused = guest.unplug();
        let report = self.cluster.report(target);
        self.cluster
            .submit(Actor::Host(target), target, Command::ReportMigrationLoaded { report, vm, migration })
            .unwrap();
        self.update_hosts(current);
        drop(paused);
        guest.plug(tap);
        self.copy_connections(vm, from, to, true);
        self.report_up(name);
    }

    fn copy_connections(&mut self, vm: statemachine::VmId, from: usize, to: usize, is_final: bool) {
        let connections = self.hosts[from].with(|overlay| overlay.export_connections(vm)()).unwrap();
        self.hosts[to].with(|overlay| overlay.import_connections(vm, &connections, is_final)).unwrap();
    }

    fn report_up(&mut self, name: &str) {
        let (vm, permit) = (self.cluster.vm(name), self.cluster.permit(name));
        let (report, epoch, status) = (self.cluster.report(permit.host), permit.epoch, GuestStatus::Up);
        self.cluster
            .submit(Actor::Host(permit.host), permit.host, Command::ReportVmStatus { report, vm, epoch, status })
            .unwrap();
    }
}

impl Drop for Site {
    /// The DHCP servers outlive their hosts.
    fn drop(&mut self) {
        for host in &mut self.hosts {
            if std::thread::panicking() {
                let dump = format!(
                    "nsenter --net={}/netns/lan.1 sh -c 'nft list ruleset; bridge fdb; ip neigh'",
                    host.config.run_dir.display()
                );
                println!("host {}: {}", host.id, host.machine.try_sh(&dump).unwrap_or_else(|error| error));
            }
            host.with(|overlay| overlay.update(&State::default()));
        }
    }
}
