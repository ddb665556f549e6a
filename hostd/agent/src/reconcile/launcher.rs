//! Starts the VMM of one guest so that it outlives hostd: in a new session, as a child of init, in a separate cgroup,
//! and holding the VM's lock from the start (docs/design/hazards.md, *second vmm*). Blocking; called on a thread of the
//! blocking pool.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;

use common::atomic_file::directory_of;
use statemachine::first_boot::{PlainSecrets, unattend_file};
use statemachine::ids::{Epoch, VmId};
use statemachine::state::{ReleaseClass, VmSpec};
use thiserror::Error;
use vmm_control::firmware::FirmwareOverrides;
use vmm_control::{LeaseConfig, VmmConfig};

use super::cgroup::{Cgroup, Cgroups, CpuShares, CpuSharesError, ResourceLimits};
use super::first_boot::{self, FirstBootError};
use super::guest_files::{self, GuestFilesError, GuestPaths, LaunchParams};
use super::host_devices;
use super::marks::{EpochMarks, MarkError};
use super::path_binding::{self, PathCheck, RecordError};
use super::resolve::DiskResolver;
use super::run_dir::{Lock, RunDir, RunDirError};
use super::serial_log::SerialLogs;
use super::suspension::SavedStateStore;
use super::user::GuestUser;
use crate::affinity;
use crate::cluster::Cluster;
use crate::guest_agent::agents::GuestAgentRegistry;
use crate::lease::clock::Boottime;
use crate::migration::Dialer;
use crate::network::{NetworkError, Networks};

#[derive(Debug, Error)]
pub enum LaunchError {
    /// Nothing was started, because a process of this VM is alive. The caller should inspect it again.
    #[error("a process of this VM is still running")]
    AlreadyRunning,
    #[error("this epoch was already used; the VM needs a new permit")]
    EpochUsed,
    #[error(transparent)]
    Files(#[from] GuestFilesError),
    #[error(transparent)]
    RunDir(#[from] RunDirError),
    #[error("invalid CPU shares: {0}")]
    CpuShares(#[from] CpuSharesError),
    #[error(transparent)]
    FirstBoot(#[from] FirstBootError),
    #[error(transparent)]
    Mark(#[from] MarkError),
    #[error("NIC {id}: {source}")]
    Nic {
        id: String,
        #[source]
        source: NetworkError,
    },
    #[error("cannot create {path} for the UEFI variables: {source}")]
    Variables {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("cannot create the guest's cgroup: {0}")]
    Cgroup(#[source] io::Error),
    #[error("cannot start {program}: {source}; check that it is installed and that `vmm` in hostd.toml is correct")]
    Spawn {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("{0}")]
    HostDevice(String),
    #[error("{0}")]
    PathBinding(String),
    #[error(transparent)]
    Record(#[from] RecordError),
}

/// One queue of a tap, and the id of its NIC.
struct NicTap {
    nic: String,
    descriptor: OwnedFd,
}

impl NicTap {
    fn argument(&self) -> [String; 2] {
        ["--tap-fd".to_owned(), format!("{}={}", self.nic, self.descriptor.as_raw_fd())]
    }
}

/// Creates a tap for each NIC that is not a VF, and sets the NIC's MTU to that of its bridge or network.
fn create_taps(
    networks: &Networks,
    config: &mut VmmConfig,
    spec: &VmSpec,
    identity: &LaunchParams,
) -> Result<Vec<NicTap>, LaunchError> {
    config.nics.retain(|nic| config.pci_devices.iter().all(|device| device.id != nic.id));
    let mut taps = Vec::with_capacity(config.nics.len());
    for nic in &spec.nics {
        let Some(index) = config.nics.iter().position(|emulated| emulated.id == nic.id) else { continue };
        let nic_error = |source| LaunchError::Nic { id: nic.id.clone(), source };
        let queues = config.tap_queues(nic.model);
        let (descriptors, mtu) = networks.create_tap(identity.vm, nic, queues).map_err(nic_error)?;
        config.nics[index].mtu = mtu;
        taps.extend(descriptors.into_iter().map(|descriptor| NicTap { nic: nic.id.clone(), descriptor }));
    }
    guest_files::validate_config(config, identity.incoming)?;
    Ok(taps)
}

/// The guest's resource limits.
pub(super) fn resource_limits(spec: &VmSpec) -> Result<ResourceLimits, CpuSharesError> {
    let weight = spec.cpu.weight.map_or(CpuShares::EQUAL_WEIGHT, |weight| u16::try_from(weight).unwrap_or(u16::MAX));
    let cpu = CpuShares::new(weight, spec.cpu.cap_percent)?;
    // The fixed overhead covers the disks of a version 1 machine. Each further disk that a guest can hot-plug may need
    // bounce buffers and a qcow2 cache.
    const MIB_PER_DISK: u64 = 32;
    let extra_disks = spec.machine.max_disks().saturating_sub(VmSpec::MAX_DISKS) as u64;
    Ok(ResourceLimits { vcpus: spec.vcpus, memory_mib: spec.memory_mib + extra_disks * MIB_PER_DISK, cpu })
}

/// The host-wide configuration for launching guests.
#[derive(Clone)]
pub struct Launcher {
    /// `<run_dir>/vm`.
    pub vms_dir: PathBuf,
    pub marks: EpochMarks,
    pub(super) suspended: SavedStateStore,
    pub(super) serial_logs: SerialLogs,
    pub vmm: PathBuf,
    pub allowed_paths: Vec<PathBuf>,
    pub(super) firmware: FirmwareOverrides,
    pub resolver: DiskResolver,
    pub(super) networks: Networks,
    pub cgroups: Cgroups,
    /// The guest agents of the running guests.
    pub agents: GuestAgentRegistry,
    /// Connects to other hosts for outgoing migrations.
    pub dialer: Arc<dyn Dialer>,
    /// For the CPUs and NUMA nodes that are booked on this host.
    pub(super) cluster: Arc<dyn Cluster>,
}

impl Launcher {
    /// Starts the VMM. On return a process holds the lock; its control socket shows whether the guest runs.
    ///
    /// The documents in `spec` must be plain text. A failure in `secrets` is reported only after it is certain that
    /// no process of the VM is alive.
    pub(super) fn launch(
        &self,
        identity: &LaunchParams,
        spec: &VmSpec,
        secrets: &Result<PlainSecrets, String>,
    ) -> Result<(), LaunchError> {
        let run_dir = RunDir::for_vm(&self.vms_dir, identity.vm);
        let group = self.cgroups.for_vm(identity.vm);
        let user = GuestUser::for_vm(identity.vm);
        run_dir.create()?;
        run_dir.create_vmm_dir(user)?;
        let lock = run_dir.try_lock()?.ok_or(LaunchError::AlreadyRunning)?;
        if !group.is_empty().map_err(LaunchError::Cgroup)? {
            return Err(LaunchError::AlreadyRunning);
        }
        if self.marks.contains(identity.vm, identity.epoch) {
            return Err(LaunchError::EpochUsed);
        }
        let secrets = secrets.as_ref().map_err(|why| FirstBootError::Secrets(why.clone()))?;
        self.marks.prepare_for(identity.vm, user)?;
        let started_marker = self.marks.path(identity.vm, identity.epoch);
        let guest_paths = GuestPaths { run_dir: run_dir.vmm_dir(), started_marker };
        let resolved = self.resolver.resolve(spec, &self.allowed_paths)?;
        let mut config =
            guest_files::vmm_config(identity, &resolved.spec, &resolved.allowed, &self.firmware, guest_paths)
                .map_err(|error| error.with_configured_paths(&self.allowed_paths))?;
        let path_check = PathCheck::new(&*self.cluster, &self.allowed_paths, identity.vm);
        let check_result =
            if identity.incoming.is_some() { path_check.before_receive(spec) } else { path_check.before_open(spec) };
        check_result.map_err(LaunchError::PathBinding)?;
        config.generation = self.resolver.generation(identity.vm);
        // KSM would merge pages across host nodes.
        config.mergeable_memory = self.resolver.allows_ksm(identity.vm) && spec.numa_nodes == 0;
        if let Some(pinning) = self.cluster.fold().state.pinnings.get(&(self.cluster.host(), identity.vm)) {
            config.host_nodes.clone_from(&pinning.host_nodes);
        }
        // The spec does not show a VF, for which memory is mapped only at the start.
        if self.cluster.fold().state.has_pci_passthrough(spec) {
            config.max_memory_bytes = None;
        }
        // A medium is identified by its name in the definition, not by the resolved path.
        for (drive, image) in config.cdroms.iter_mut().zip(&spec.cdroms) {
            drive.medium.iter_mut().for_each(|medium| medium.name.clone_from(image));
        }
        if let Some(first_boot) = &spec.first_boot {
            run_dir.write_seed(&lock, &first_boot::seed_image(identity.vm, spec, first_boot, secrets)?)?;
            config.disks.push(first_boot::seed_disk(&run_dir));
        }
        if let Some(text) = unattend_file(spec, secrets) {
            run_dir.write_unattend(&lock, &seed::unattend::image(&text))?;
            config.cdroms.push(first_boot::unattend_drive(&run_dir));
        }
        if let Some(variables) = config.variables().filter(|_| identity.incoming.is_none()) {
            vmm_control::variables::create_if_missing(&variables.path)
                .map_err(|source| LaunchError::Variables { path: variables.path.clone(), source })?;
        }
        // Devices and taps come last, so that an invalid definition does not change the host.
        let (permit, hostd_dir) = ((identity.vm, identity.epoch), directory_of(&self.vms_dir));
        config.pci_devices =
            host_devices::claim(&*self.cluster, hostd_dir, permit, spec).map_err(LaunchError::HostDevice)?;
        config.mergeable_memory &= config.pci_devices.is_empty();
        let taps = create_taps(&self.networks, &mut config, spec, identity)?;
        run_dir.prepare(&lock, &config, identity.incoming)?;
        if let Err(error) = self.serial_logs.begin_segment(identity.vm, identity.epoch) {
            tracing::warn!(vm = %identity.vm, "cannot store the serial log of the previous run: {error}");
        }
        // After every other step that can fail, so that a start which never ran does not bind the VM to this host.
        if identity.incoming.is_none() {
            path_binding::record(&*self.cluster, &self.allowed_paths, (identity.vm, identity.epoch), spec)?;
        }
        self.spawn(identity, &run_dir, user, (&group, resource_limits(spec)?), &lock, &taps)
    }

    /// Updates the configuration of an incoming guest that now runs, or of one that got a lease while running, with its
    /// permit and lease.
    pub fn update_stored_config(&self, vm: VmId, epoch: Epoch, deadline: Option<Boottime>) -> Result<(), RunDirError> {
        let run_dir = RunDir::for_vm(&self.vms_dir, vm);
        let Some(mut config) = run_dir.config() else {
            let source = io::Error::other("the file is missing or invalid");
            return Err(RunDirError::Io { operation: "read", path: run_dir.config_file(), source });
        };
        config.epoch = epoch.0;
        config.started_marker = self.marks.path(vm, epoch);
        config.lease = deadline.map(|deadline| LeaseConfig { deadline_boottime_ns: deadline.as_ns() });
        // quorate-watchdog and the next hostd read the class from this file.
        if deadline.is_some() {
            config.release = ReleaseClass::Lease;
        }
        run_dir.commit_config(&config)
    }

    fn spawn(
        &self,
        identity: &LaunchParams,
        run_dir: &RunDir,
        user: Option<GuestUser>,
        (group, limits): (&Cgroup, ResourceLimits),
        lock: &Lock,
        taps: &[NicTap],
    ) -> Result<(), LaunchError> {
        let mut args = group.launch_prefix(&identity.name, limits);
        args.push(self.vmm.display().to_string());
        let program = args.remove(0);
        let spawn_error = |source| LaunchError::Spawn { program: program.clone(), source };
        let log = run_dir.vmm_log();
        let log = OpenOptions::new().create(true).append(true).mode(0o600).open(log).map_err(spawn_error)?;
        let mut command = Command::new(&program);
        command
            .args(args)
            .arg("run")
            .arg("--config")
            .arg(run_dir.config_file())
            .arg("--control")
            .arg(run_dir.control_socket())
            .arg("--lock-fd")
            .arg(lock.file.as_raw_fd().to_string())
            .args(taps.iter().flat_map(NicTap::argument))
            .args(identity.incoming.map(|_| "--incoming"))
            .arg("--sandbox")
            .args(user.map(|user| format!("--user={}", user.id())))
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(spawn_error)?)
            .stderr(log);
        // The VMM must not inherit hostd's connection to systemd.
        for name in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID"] {
            command.env_remove(name);
        }
        let group_file = match group.prepare(limits) {
            Ok(file) => file,
            Err(error) => {
                tracing::warn!("cannot create the guest's cgroup; only its lock will show when it exits: {error}");
                None
            }
        };
        let group_file = group_file.map(|path| OpenOptions::new().write(true).open(path)).transpose();
        let group_file = group_file.map_err(LaunchError::Cgroup)?;
        let taps = taps.iter().map(|nic_tap| nic_tap.descriptor.as_raw_fd());
        let inherited_fds: Vec<i32> = std::iter::once(lock.file.as_raw_fd()).chain(taps).collect();
        let cpus = affinity::launch_cpus(&self.cluster.fold().state, self.cluster.host());
        let detach = move || {
            detach(&inherited_fds, group_file.as_ref())?;
            // A failure must not prevent the start: the pinning task repeats the call, and reports its errors.
            let _ = cpus.map(|cpus| rustix::thread::sched_setaffinity(None, &cpus));
            Ok(())
        };
        // SAFETY: between fork and exec only system calls run: setsid, fork, _exit, fcntl, open, close,
        // sched_setaffinity, and writes of constants.
        unsafe { command.pre_exec(detach) };
        let mut intermediate = command.spawn().map_err(spawn_error)?;
        // The intermediate process exits immediately, so the VMM becomes a child of init and never a zombie of hostd.
        intermediate.wait().map_err(spawn_error)?;
        Ok(())
    }
}

fn detach(inherited_fds: &[i32], mut cgroup_procs: Option<&std::fs::File>) -> io::Result<()> {
    let check_errno = |result: i32| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    // SAFETY: plain system calls on descriptors that the caller keeps open.
    unsafe {
        check_errno(libc::setsid())?;
        if check_errno(libc::fork())? > 0 {
            libc::_exit(0);
        }
        // The vmm inherits its lock and its taps; every other descriptor of hostd closes at exec.
        for descriptor in inherited_fds {
            let flags = check_errno(libc::fcntl(*descriptor, libc::F_GETFD))?;
            check_errno(libc::fcntl(*descriptor, libc::F_SETFD, flags & !libc::FD_CLOEXEC))?;
        }
    }
    reset_oom_score_adj();
    match &mut cgroup_procs {
        Some(file) => file.write_all(b"0"),
        None => Ok(()),
    }
}

/// hostd is protected from the OOM killer (`OOMScoreAdjust` in its unit). A VMM that inherited that would never be
/// killed, however much memory it uses. Runs between fork and exec, so it uses only system calls. Does nothing without
/// /proc.
fn reset_oom_score_adj() {
    // SAFETY: the strings are NUL-terminated, and no other code has this descriptor.
    unsafe {
        let file = libc::open(c"/proc/self/oom_score_adj".as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
        if file >= 0 {
            libc::write(file, c"0".as_ptr().cast(), 1);
            libc::close(file);
        }
    }
}
