//! The DHCP and DNS server of one network: a `quorate-netd` process that outlives hostd.
//!
//! The process inherits its sockets, which are in the network's namespace, and a locked file. The lock shows whether it
//! is alive.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, chown, fchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use nix::sys::socket::{setsockopt, sockopt};
use rustix::process::{Pid, Signal, kill_process};
use statemachine::network::{DhcpOptions, Entry, Network, dns_names, gateway_mac};
use statemachine::{State, VmId};

use crate::error::{Error, OperationContext, Result, ignore_errnos};
use crate::namespace::Namespace;
use crate::packet;
use crate::rules::BRIDGE;

const DHCP_SERVER_PORT: u16 = 67;
const DNS_PORT: u16 = 53;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Each network's server has this uid plus its VNI. The range below it belongs to VMMs.
const FIRST_UID: u32 = 0x7800_0000;
/// A server that has run for this long has recovered from the failure of its predecessor.
const STARTUP_PERIOD: Duration = Duration::from_secs(2);
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct NetdProcess {
    directory: PathBuf,
    uid: u32,
    /// The process, if this hostd started it.
    child: Option<Child>,
    /// Why the last server failed, and when its replacement was started.
    failure: Option<(String, Instant)>,
}

impl NetdProcess {
    pub(crate) fn new(servers: &Path, vni: u32) -> NetdProcess {
        NetdProcess { directory: servers.join(vni.to_string()), uid: FIRST_UID + vni, child: None, failure: None }
    }

    pub(crate) fn write_table<'a>(
        &self,
        name: &str,
        network: &Network,
        state: &State,
        entries: impl Iterator<Item = &'a Entry>,
    ) -> Result {
        let records: Vec<_> = entries
            .filter_map(|entry| match entry {
                Entry::DnsRecord { ip, mac, vm_name } => Some((*ip, *mac, vm_name.as_str())),
                _ => None,
            })
            .collect();
        let project_of =
            |vm: &str| state.project_of_vm(state.vm_by_name(vm)?.0).filter(|it| state.projects.contains(it));
        let projects: BTreeMap<_, _> =
            records.iter().filter_map(|(ip, _, vm)| Some((*ip, project_of(vm)?.0))).collect();
        // A VM must not lose its host name to a similar name in another project.
        let mut by_project: BTreeMap<Option<u64>, Vec<&str>> = BTreeMap::new();
        for &(ip, _, vm) in &records {
            by_project.entry(projects.get(&ip).copied()).or_default().push(vm);
        }
        let names: BTreeMap<_, _> = by_project.into_values().flat_map(|vms| dns_names(vms.into_iter())).collect();
        let table = netd::Table {
            domain: Network::dns_domain(name),
            subnet: network.subnet,
            gateway: network.gateway(),
            mtu: network.mtu,
            has_nat: network.nat,
            ipv6_subnet: network.ipv6_subnet,
            gateway_mac: gateway_mac(0),
            records: records
                .iter()
                .map(|&(ip, mac, vm)| netd::Record { mac, ip, name: names.get(vm).cloned() })
                .collect(),
        };
        let DhcpOptions { dns_servers, search_domains, ntp_servers, boot_server, boot_file, uefi_boot_file, .. } =
            state.dhcp_options_of(network);
        let has_default_route = |ip: &Ipv4Addr| {
            let address = |vm: &VmId| state.address_of(*vm, state.default_route_nic(*vm)?);
            state
                .addresses
                .get(&(network.vni, *ip))
                .and_then(address)
                .is_some_and(|it| it.network == name && it.ip == *ip)
        };
        let addresses = records.iter().map(|(ip, ..)| *ip);
        let dhcp = netd::DhcpSettings {
            without_default_route: addresses.filter(|ip| network.nat && !has_default_route(ip)).collect(),
            dns_servers,
            search_domains,
            ntp_servers,
            has_ipv6_route: state.has_outbound_ipv6(network),
            routes: state.announced_routes(name),
            boot_server,
            boot_file,
            uefi_boot_file,
        };
        let table = netd::TableFile { table, projects, dhcp };
        let (path, temporary) = (self.directory.join("table.json"), self.directory.join("table.new"));
        let write = || -> io::Result<()> {
            let bytes = serde_json::to_vec(&table)?;
            if fs::read(&path).is_ok_and(|current_bytes| current_bytes == bytes) {
                return Ok(());
            }
            self.create_directory()?;
            AtomicFile::new(&path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary)).write_with(|file| {
                file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o640))?;
                fchown(&*file, None, Some(self.uid))?;
                file.write_all(&bytes)
            })
        };
        write().with_operation(format!("write {}", path.display()))
    }

    /// The modes are set explicitly, because the server must reach its table under any umask.
    fn create_directory(&self) -> io::Result<()> {
        for (directory, mode) in
            self.directory.parent().map(|it| (it, 0o711)).into_iter().chain([(&*self.directory, 0o750)])
        {
            fs::DirBuilder::new().recursive(true).mode(mode).create(directory)?;
            fs::set_permissions(directory, std::os::unix::fs::PermissionsExt::from_mode(mode))?;
        }
        chown(&self.directory, None, Some(self.uid))
    }

    /// Starts the server unless it runs. After a failure, the error stays until a new server has proven to work.
    pub(crate) fn ensure_running(
        &mut self,
        program: &Path,
        name: &str,
        namespace: &Namespace,
        gateway: Ipv4Addr,
    ) -> Result {
        if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().ok()?) {
            self.child = None;
            let log = fs::read_to_string(self.directory.join("log")).unwrap_or_default();
            let why = log.lines().last().unwrap_or_default();
            tracing::warn!(network = name, "the DHCP and DNS server ended with {status} and is restarted: {why}");
            // An exit code means that it failed by itself, and will probably fail again.
            if status.code().is_some_and(|code| code != 0) {
                self.failure = Some((format!("its DHCP and DNS server ended with {status}: {why}"), Instant::now()));
            }
        }
        self.start(program, name, namespace, gateway)?;
        self.failure.take_if(|(_, restarted_at)| restarted_at.elapsed() > STARTUP_PERIOD);
        self.failure.as_ref().map_or(Ok(()), |(why, _)| Err(Error::NotReady(why.clone())))
    }

    /// A server from before an upgrade of `program` is replaced.
    fn start(&mut self, program: &Path, name: &str, namespace: &Namespace, gateway: Ipv4Addr) -> Result {
        let file_id = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let running_binary = self.pid().filter(|_| self.child.is_none());
        let running_binary =
            running_binary.and_then(|pid| file_id(Path::new(&format!("/proc/{}/exe", pid.as_raw_pid()))));
        if running_binary
            .zip(file_id(program))
            .is_some_and(|(running_binary, installed_binary)| running_binary != installed_binary)
        {
            self.stop()?;
        }
        let Some(lock) = self.try_lock().with_operation("lock the directory of the DHCP and DNS server")? else {
            return Ok(());
        };
        let sockets = namespace.run(|| open_sockets(gateway).with_operation("open the DHCP and DNS sockets"))?;
        let child =
            self.spawn(program, name, &sockets, &lock).with_operation(format!("start {}", program.display()))?;
        self.child = Some(child);
        Ok(())
    }

    fn spawn(&self, program: &Path, name: &str, sockets: &[OwnedFd; 4], lock: &File) -> io::Result<Child> {
        fs::metadata(program)?;
        let mut command = Command::new(program);
        if Path::new("/run/systemd/system").is_dir() {
            command = Command::new("systemd-run");
            command.args(["--scope", "--quiet", "--collect", "--slice=quorate.slice", "--property=MemoryMax=256M"]);
            // At host shutdown, guests need DNS until the host has been drained.
            command.arg("--property=Before=quorate-guests.service");
            command.arg(format!("--description=Quorate DHCP and DNS of network {name}")).arg("--").arg(program);
        }
        let inherited_fds: Vec<RawFd> = sockets.iter().map(AsRawFd::as_raw_fd).chain([lock.as_raw_fd()]).collect();
        for (option, descriptor) in
            ["--dhcp-fd", "--dns-udp-fd", "--dns-tcp-fd", "--ipv6-fd", "--lock-fd"].iter().zip(&inherited_fds)
        {
            command.arg(option).arg(descriptor.to_string());
        }
        command.arg("--directory").arg(&self.directory).arg("--user").arg(self.uid.to_string());
        // The server must not inherit hostd's connection to systemd.
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(self.directory.join("log"))?);
        let detach = move || {
            rustix::process::setsid()?;
            // SAFETY: the caller keeps the descriptors open until the program has started.
            let has_failed =
                inherited_fds.iter().any(|descriptor| unsafe { libc::fcntl(*descriptor, libc::F_SETFD, 0) } < 0);
            if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
        };
        // SAFETY: only the system calls setsid and fcntl run between fork and exec.
        unsafe { command.pre_exec(detach) }.spawn()
    }

    /// `None` while a server runs.
    fn try_lock(&self) -> io::Result<Option<File>> {
        let file =
            File::options().write(true).create(true).truncate(false).mode(0o600).open(self.directory.join("lock"))?;
        match file.try_lock() {
            // The pid of an earlier server may belong to another process by now.
            Ok(()) => file.set_len(0).map(|()| Some(file)),
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            Err(fs::TryLockError::Error(error)) => Err(error),
        }
    }

    /// The running server's.
    fn pid(&self) -> Option<Pid> {
        let text = self.is_running().then(|| fs::read_to_string(self.directory.join("lock")))?.ok()?;
        Pid::from_raw(text.trim().parse().ok()?)
    }

    fn is_running(&self) -> bool {
        // Closing is not enough: a child that another thread has just forked would keep the lock until its exec, and
        // the server would seem to run.
        matches!(self.try_lock().map(|lock| lock.map(|file| file.unlock())), Ok(None))
    }

    fn stop(&mut self) -> Result {
        if let Some(mut child) = self.child.take() {
            child.kill().and_then(|()| child.wait()).with_operation("stop the DHCP and DNS server")?;
        } else if let Some(pid) = self.pid() {
            ignore_errnos(&[libc::ESRCH], kill_process(pid, Signal::KILL).map_err(Into::into))
                .with_operation("stop the DHCP and DNS server")?;
        }
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.is_running() && Instant::now() < deadline {
            std::thread::sleep(EXIT_POLL_INTERVAL);
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self) -> Result {
        self.stop()?;
        ignore_errnos(&[libc::ENOENT], fs::remove_dir_all(&self.directory))
            .with_operation(format!("delete {}", self.directory.display()))
    }
}

/// DHCP, DNS by UDP, DNS by TCP, and the IPv6 frames of the bridge.
fn open_sockets(gateway: Ipv4Addr) -> io::Result<[OwnedFd; 4]> {
    let dhcp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, DHCP_SERVER_PORT))?;
    dhcp.set_broadcast(true)?;
    setsockopt(&dhcp, sockopt::BindToDevice, &BRIDGE.into())?;
    // With checksum offload a guest gets a partial checksum, which clients with raw sockets reject. They accept none.
    let is_on: libc::c_int = 1;
    // SAFETY: the value outlives the call, and has the size that is passed.
    let result = unsafe {
        libc::setsockopt(
            dhcp.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_NO_CHECK,
            (&raw const is_on).cast(),
            size_of_val(&is_on) as _,
        )
    };
    nix::errno::Errno::result(result)?;
    let ipv6 = packet::open(nix::net::if_::if_nametoindex(BRIDGE)?, libc::ETH_P_IPV6 as u16)?;
    Ok([
        dhcp.into(),
        UdpSocket::bind((gateway, DNS_PORT))?.into(),
        TcpListener::bind((gateway, DNS_PORT))?.into(),
        ipv6,
    ])
}
