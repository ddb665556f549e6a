//! Hot plug and unplug of devices. The VMM opens no files itself, so taps and disk files are opened here and passed as
//! descriptors with the request. Blocking; called on a thread of the blocking pool.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde::de::DeserializeOwned;
use statemachine::ids::{Epoch, VmId};
use statemachine::state::{Disk, Nic, VmSpec};
use thiserror::Error;
use vmm_control::descriptor::send_line;
use vmm_control::lock::{self, LockMode};
use vmm_control::open::{Access, open_files, pad_last_block};
use vmm_control::protocol::{MAX_LINE_BYTES, UnsupportedVmm};
use vmm_control::{Call, DiskConfig, ErrorCode, Fault, Hello, Message, OnError, Request, VmmConfig};

use super::first_boot;
use super::guest_files::{self, GuestFilesError};
use super::launcher::Launcher;
use super::path_binding::{self, PathCheck, RecordError};
use super::plan::Device;
use super::run_dir::RunDir;
use crate::network::{NetworkError, Networks};

#[derive(Debug, Error)]
pub(crate) enum PlugError {
    #[error(transparent)]
    Files(#[from] GuestFilesError),
    #[error("{0}")]
    PathBinding(String),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("NIC {id}: {source}")]
    Nic {
        id: String,
        #[source]
        source: NetworkError,
    },
    #[error("disk {id}: {source}")]
    Disk {
        id: String,
        #[source]
        source: io::Error,
    },
    #[error("the VMM requested the files of {0}, which is not a disk of its guest")]
    UnknownDisk(String),
    #[error("cannot reach the VMM at {path}: {source}")]
    Socket {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the VMM rejected the request: {0}")]
    Rejected(#[source] Fault),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedVmm),
    #[error("the VM has stopped or runs in another VMM process")]
    Superseded,
    #[error("invalid response from the VMM: {0}")]
    InvalidResponse(String),
}

/// Hot-plugs a device. On return, the VMM is opening it or never will. There is no timeout, because an abandoned
/// request could still be executed after the disk has been attached to another VM (S2). The VMM's status and notices
/// show whether the guest gets the device.
pub(crate) fn plug(launcher: &Launcher, vm: VmId, epoch: Epoch, device: &Device) -> Result<(), PlugError> {
    match device {
        Device::Disk(disk) => {
            // Storage may hang indefinitely, so connect to the VMM and check its epoch only after the files are open.
            launcher.resolver.wait_for_metadata([disk]);
            let mut config = launcher.resolver.disk_config(disk, &launcher.allowed_paths)?;
            guest_files::disable_unsupported_discard(&mut config);
            let (cluster, allowed) = (&*launcher.cluster, &launcher.allowed_paths);
            let spec = VmSpec { disks: vec![Disk::clone(disk)], ..VmSpec::default() };
            PathCheck::new(cluster, allowed, vm).before_open(&spec).map_err(PlugError::PathBinding)?;
            let files = open(&config)?;
            path_binding::record(cluster, allowed, (vm, epoch), &spec)?;
            let fill_result = pad_last_block(&config, &files);
            fill_result.map_err(|source| PlugError::Disk { id: disk.id.clone(), source })?;
            let mut connection = ControlConnection::connect(launcher, vm, epoch)?;
            if config.on_error == OnError::Ignore {
                let recorded = RunDir::for_vm(&launcher.vms_dir, vm).record_ignored_disk_errors();
                recorded.map_err(|error| PlugError::Disk { id: disk.id.clone(), source: io::Error::other(error) })?;
            }
            connection.execute(Call::PlugDisk { config: Box::new(config) }, &files)
        }
        Device::Nic(nic) => {
            let connection = ControlConnection::connect(launcher, vm, epoch)?;
            let running_config = RunDir::for_vm(&launcher.vms_dir, vm).config();
            plug_nic(&launcher.networks, connection, running_config.as_ref(), vm, nic)
        }
    }
}

/// `running` is the VMM's configuration, whose vCPU count may differ from the VM's current definition.
fn plug_nic(
    networks: &Networks,
    mut connection: ControlConnection,
    running_config: Option<&VmmConfig>,
    vm: VmId,
    nic: &Nic,
) -> Result<(), PlugError> {
    let mut config = guest_files::nic_config(nic, vm);
    let nic_error = |source| PlugError::Nic { id: nic.id.clone(), source };
    // A VMM accepts a single descriptor for any number of queue pairs.
    let queues = running_config.map_or(1, |running_config| running_config.tap_queues(nic.model));
    let (descriptors, mtu) = networks.create_tap(vm, nic, queues).map_err(nic_error)?;
    config.mtu = mtu;
    connection.execute(Call::PlugNic { config: Box::new(config) }, &descriptors)
}

fn open(disk: &DiskConfig) -> Result<Vec<OwnedFd>, PlugError> {
    open_files(disk, Access::Locked).map_err(|source| PlugError::Disk { id: disk.id.clone(), source })
}

/// Passes the files of a disk to the VMM that requested them. A VMM that no longer needs them rejects them.
pub(crate) fn pass_disk_files(
    launcher: &Launcher,
    vm: VmId,
    epoch: Epoch,
    disk_id: &str,
    spec: &VmSpec,
) -> Result<(), PlugError> {
    let config = match spec.disks.iter().find(|spec_disk| spec_disk.id == disk_id) {
        Some(spec_disk) => {
            launcher.resolver.wait_for_local_metadata(&spec_disk.path);
            launcher.resolver.disk_config(spec_disk, &launcher.allowed_paths)?
        }
        None if disk_id == first_boot::SEED_DISK_ID && spec.first_boot.is_some() => {
            first_boot::seed_disk(&RunDir::for_vm(&launcher.vms_dir, vm))
        }
        None if disk_id == guest_files::VARIABLES_DISK_ID && spec.uefi_variables.is_some() => {
            spec.uefi_variables.iter().for_each(|path| launcher.resolver.wait_for_local_metadata(path));
            let resolved = launcher.resolver.resolve(spec, &launcher.allowed_paths)?;
            guest_files::resolve_variables_disk(&resolved.spec, &resolved.allowed)
                .map_err(|error| error.with_configured_paths(&launcher.allowed_paths))?
        }
        None => return Err(PlugError::UnknownDisk(disk_id.to_owned())),
    };
    let files = open(&config)?;
    ControlConnection::connect(launcher, vm, epoch)?
        .execute(Call::DiskFiles { epoch: epoch.0, disk: disk_id.to_owned() }, &files)
}

/// Changes the medium of a CD-ROM drive. An empty `image` empties the drive.
pub(crate) fn set_medium(
    launcher: &Launcher,
    vm: VmId,
    epoch: Epoch,
    drive: &str,
    image: &str,
) -> Result<(), PlugError> {
    let drive = drive.to_owned();
    let disk_error = |source| PlugError::Disk { id: drive.clone(), source };
    let (name, bytes, files) = match image {
        "" => (None, 0, Vec::new()),
        image => {
            let medium = launcher.resolver.medium(image, &launcher.allowed_paths)?;
            let mut file = lock::open(&medium.path, false, LockMode::Read).map_err(disk_error)?;
            let bytes = file.seek(SeekFrom::End(0)).map_err(disk_error)?;
            (Some(medium.name), bytes, vec![OwnedFd::from(file)])
        }
    };
    ControlConnection::connect(launcher, vm, epoch)?.execute(Call::SetMedium { drive, name, bytes }, &files)
}

pub(super) fn set_link(launcher: &Launcher, vm: VmId, epoch: Epoch, nic: String, is_up: bool) -> Result<(), PlugError> {
    if is_up && launcher.networks.links_held_down().is_some_and(|held_down| held_down.contains(&(vm, nic.clone()))) {
        return Ok(());
    }
    ControlConnection::connect(launcher, vm, epoch)?.execute(Call::SetLink { nic, up: is_up }, &[])
}

/// Requests that the guest release a device. Succeeds if the device is already gone.
pub(crate) fn unplug(launcher: &Launcher, vm: VmId, epoch: Epoch, device: &str) -> Result<(), PlugError> {
    match ControlConnection::connect(launcher, vm, epoch)?
        .execute(Call::Unplug { id: device.to_owned(), force: false }, &[])
    {
        Err(PlugError::Rejected(fault)) if fault.code == ErrorCode::NotFound => Ok(()),
        other => other,
    }
}

/// A dedicated control connection, because requests may carry descriptors. It is bound to the VMM of one epoch, so its
/// requests cannot reach a later VMM, which may have no right to the device (S2).
pub(crate) struct ControlConnection {
    path: PathBuf,
    reader: BufReader<UnixStream>,
    unsupported: Option<UnsupportedVmm>,
}

impl ControlConnection {
    fn connect(launcher: &Launcher, vm: VmId, epoch: Epoch) -> Result<ControlConnection, PlugError> {
        ControlConnection::connect_to_socket(RunDir::for_vm(&launcher.vms_dir, vm).control_socket(), vm, epoch)
    }

    pub(crate) fn connect_to_socket(path: PathBuf, vm: VmId, epoch: Epoch) -> Result<ControlConnection, PlugError> {
        ControlConnection::with_timeout(path, vm, epoch, None)
    }

    /// Only for requests that are safe if the VMM executes them after the timeout.
    pub(crate) fn with_timeout(
        path: PathBuf,
        vm: VmId,
        epoch: Epoch,
        timeout: Option<Duration>,
    ) -> Result<ControlConnection, PlugError> {
        let stream = UnixStream::connect(&path).and_then(|stream| stream.set_read_timeout(timeout).map(|()| stream));
        let stream = stream.map_err(|source| PlugError::Socket { path: path.clone(), source })?;
        let mut connection = ControlConnection { path, reader: BufReader::new(stream), unsupported: None };
        let hello: Hello = connection.query(Call::Hello)?;
        connection.unsupported = hello.check_protocol().err();
        match hello.vm == vm.0 && hello.epoch == epoch.0 {
            true => Ok(connection),
            false => Err(PlugError::Superseded),
        }
    }

    pub(crate) fn check_protocol(&self) -> Result<(), UnsupportedVmm> {
        self.unsupported.map_or(Ok(()), Err)
    }

    pub(crate) fn query<T: DeserializeOwned>(&mut self, call: Call) -> Result<T, PlugError> {
        let response = self.call(call, &[])?.unwrap_or_default();
        serde_json::from_value(response).map_err(|error| PlugError::InvalidResponse(error.to_string()))
    }

    /// Makes a call that turns this connection into a raw byte stream.
    pub(crate) fn into_stream(mut self, call: Call) -> Result<impl Read, PlugError> {
        self.execute(call, &[]).map(|()| self.reader)
    }

    pub(crate) fn execute(&mut self, call: Call, descriptors: &[OwnedFd]) -> Result<(), PlugError> {
        self.call(call, descriptors).map(drop)
    }

    fn call(&mut self, call: Call, descriptors: &[OwnedFd]) -> Result<Option<serde_json::Value>, PlugError> {
        // These change no device, and a guest needs its files again after its lease has expired.
        if !matches!(call, Call::Hello | Call::Status | Call::DiskFiles { .. }) {
            self.check_protocol()?;
        }
        let reply = self.exchange(&Request { id: 1, call }.encode(), descriptors);
        let reply = reply.map_err(|source| PlugError::Socket { path: self.path.clone(), source })?;
        match Message::decode(&reply) {
            Ok(Message::Reply(reply)) => reply.error.map_or(Ok(reply.result), |fault| Err(PlugError::Rejected(fault))),
            Ok(Message::Notice(_)) => Err(PlugError::InvalidResponse("too many notices and no response".to_owned())),
            Err(error) => Err(PlugError::InvalidResponse(error.to_string())),
        }
    }

    /// Sends a request and returns the first line that is not a notice, or the last line if there are too many notices.
    fn exchange(&mut self, request: &[u8], descriptors: &[OwnedFd]) -> io::Result<Vec<u8>> {
        let descriptors: Vec<_> = descriptors.iter().map(OwnedFd::as_fd).collect();
        send_line(self.reader.get_ref(), request, &descriptors)?;
        let mut line = Vec::new();
        for _ in 0..=NOTICES_MAX {
            line.clear();
            if (&mut self.reader).take(MAX_LINE_BYTES as u64).read_until(b'\n', &mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !matches!(Message::decode(&line), Ok(Message::Notice(_))) {
                break;
            }
        }
        Ok(line)
    }
}

/// Maximum number of notices before a response.
const NOTICES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixListener;

    use uuid::Uuid;
    use vmm_control::protocol::{MIN_PROTOCOL_VERSION, PROTOCOL_VERSION};

    use super::*;

    /// A fake VMM that runs `epoch` and returns the number of lines that it received.
    fn process(path: &std::path::Path, vm: VmId, epoch: u64, protocol: u32) -> std::thread::JoinHandle<usize> {
        let listener = UnixListener::bind(path).unwrap();
        std::thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            let mut responses = stream.try_clone().unwrap();
            let mut lines = 0;
            for line in BufReader::new(stream).lines() {
                let Ok(line) = line else { break };
                lines += 1;
                let id = Request::decode(line.as_bytes()).unwrap().id;
                let hello = Hello { protocol, vm: vm.0, name: "web".to_owned(), epoch, pid: 1 };
                writeln!(responses, "{}", serde_json::json!({"id": id, "result": hello})).unwrap();
            }
            lines
        })
    }

    #[test]
    fn a_request_never_reaches_the_vmm_of_a_later_epoch() {
        // S2: a hot plug for an earlier epoch may hang on storage until the VM runs again, by then without that disk.
        let vm = VmId(Uuid::from_u128(7));
        let dir = tempfile::tempdir().unwrap();
        let unplug_as = |epoch: u64, name: &str| {
            let path = dir.path().join(name);
            let process = process(&path, vm, 42, PROTOCOL_VERSION);
            let unplug = Call::Unplug { id: "data".to_owned(), force: false };
            let result = ControlConnection::connect_to_socket(path, vm, Epoch(epoch))
                .and_then(|mut line| line.execute(unplug, &[]));
            (result, process.join().unwrap())
        };
        assert!(matches!(unplug_as(42, "same"), (Ok(()), 2)));
        assert!(matches!(unplug_as(41, "later"), (Err(PlugError::Superseded), 1)), "only `hello` was sent");
    }

    #[test]
    fn an_unsupported_vmm_gets_its_disk_files_but_no_device_change() {
        let vm = VmId(Uuid::from_u128(7));
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("control");
        let process = process(&path, vm, 42, MIN_PROTOCOL_VERSION - 1);
        let mut connection = ControlConnection::connect_to_socket(path, vm, Epoch(42)).unwrap();
        connection.execute(Call::DiskFiles { epoch: 42, disk: "root".to_owned() }, &[]).unwrap();
        let unplugged = connection.execute(Call::Unplug { id: "data".to_owned(), force: false }, &[]);
        assert!(matches!(unplugged, Err(PlugError::Unsupported(_))), "{unplugged:?}");
        drop(connection);
        assert_eq!(process.join().unwrap(), 2, "only `hello` and `disk_files` were sent");
    }
}

/// Needs root and /dev/net/tun, for a private network namespace.
#[cfg(test)]
mod with_tun {
    use std::io::{IoSliceMut, Write};
    use std::mem::MaybeUninit;
    use std::os::unix::net::UnixListener;

    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
    use serde_json::json;
    use uuid::Uuid;

    use super::*;
    use crate::network::tap::with_tun::in_a_network;

    const VM: VmId = VmId(Uuid::from_u128(7));

    /// A fake VMM that responds to `hello` and one more request. Returns the number of descriptors that it received.
    fn count_descriptors(listener: &UnixListener) -> usize {
        let protocol = vmm_control::protocol::PROTOCOL_VERSION;
        let (mut stream, _) = listener.accept().unwrap();
        let hello = json!({"protocol": protocol, "vm": VM.0, "name": "web", "epoch": 1, "pid": 1});
        let mut descriptors = 0;
        for _ in 0..2 {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(16))];
            let mut ancillary = RecvAncillaryBuffer::new(&mut space);
            recvmsg(&stream, &mut [IoSliceMut::new(&mut [0; 4096])], &mut ancillary, RecvFlags::CMSG_CLOEXEC).unwrap();
            for message in ancillary.drain() {
                if let RecvAncillaryMessage::ScmRights(received) = message {
                    descriptors += received.count();
                }
            }
            writeln!(stream, "{}", json!({"id": 1, "result": hello})).unwrap();
        }
        descriptors
    }

    #[test]
    fn a_vmm_gets_one_descriptor_per_queue_pair() {
        in_a_network(|| {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("control");
            let listener = UnixListener::bind(&path).unwrap();
            let running = json!({
                "vm": VM.0, "name": "web", "epoch": 1, "machine": "q-bios-2", "vcpus": 4, "memory_bytes": 1 << 30,
                "identity": {"uuid": VM.0}, "release": "operator", "started_marker": "/started", "run_dir": "/run",
            });
            let running: VmmConfig = serde_json::from_value(running).unwrap();
            let nic = Nic { id: "lan".into(), bridge: "br0".into(), ..Nic::default() };
            for (running, expected) in [(Some(&running), 4), (None, 1)] {
                std::thread::scope(|scope| {
                    let vmm = scope.spawn(|| count_descriptors(&listener));
                    let connection = ControlConnection::connect_to_socket(path.clone(), VM, Epoch(1)).unwrap();
                    plug_nic(&Networks::default(), connection, running, VM, &nic).unwrap();
                    assert_eq!(vmm.join().unwrap(), expected);
                });
            }
        });
    }
}
