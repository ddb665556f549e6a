//! The control protocol: JSON lines over a Unix stream socket with mode 0600.
//!
//! A client sends [`Request`]s, each with a unique id. The VMM responds to each in order with one [`Reply`] of that id,
//! and pushes [`Notice`]s to all clients in between. Each line from the VMM is a [`Message`], with either `id` or
//! `notice`.
//!
//! ```text
//! > {"id":1,"method":"confirm","params":{"epoch":41,"deadline_ns":8123456789}}
//! < {"id":1,"result":{"deadline_ns":8123456789}}
//! < {"notice":"paused","reason":"lease_expired","quiesced":true}
//! ```
//!
//! After the reply to `console_attach`, the connection carries the serial console as raw bytes in both directions.
//! After the reply to `agent_attach`, it carries the guest's port `org.qemu.guest_agent.0`, for one client at a time
//! and without loss while both ends are connected. That stream ends when the guest closes the port or resets. Client
//! data is queued until the guest opens the port ([`Status::agent_open`]).
//!
//! Migration uses two more streams. After the reply to `save_attach`, the connection carries the guest state to the
//! client and then closes. The guest is paused from the request until `resume` or `power_off`, even if the stream
//! fails:
//!
//! ```text
//!              save_attach            all is sent
//!   (runs) -----------------> saving ------------> saved
//!      ^                        |  client is gone, disk or KVM fails     | save_attach again
//!      |                        v                                        v
//!      +------- resume ------ failed                                   saving
//! ```
//!
//! With `live`, the guest keeps running during the memory copy and is paused for the final round, from the `paused`
//! notice on. If the copy does not get that far (the client disconnects, or the guest dirties memory too fast), the
//! guest keeps running and `saving` has the cause. The next `save_attach` then starts over, and `resume` clears the
//! status.
//!
//! A process started with `--incoming` waits for a guest. After the reply to `restore_attach`, the connection carries
//! the guest state to it. Once the state is loaded (`loaded` in [`Status::incoming`], and a confirmation frame on the
//! connection), `run` supplies the permit and starts the guest. If the restore fails, the process exits with
//! [`crate::ExitReason::RestoreFailed`].
//!
//! Devices can be hot-plugged. `plug_disk`, `plug_nic` and `unplug` return immediately with the device's slot and
//! address. A notice reports the outcome, because storage and guests can take arbitrarily long, and [`Status::devices`]
//! shows the current state. Plug requests are idempotent, so a client that missed the reply can retry.
//!
//! ```text
//! > {"id":2,"method":"plug_disk","params":{"config":{"id":"data","path":"/dev/nbd1"}}}
//! < {"id":2,"result":{"id":"data","kind":"disk","slot":2,"address":"03:00.0","state":"plugging"}}
//! < {"notice":"plugged","id":"data","slot":2,"address":"03:00.0"}
//! > {"id":3,"method":"unplug","params":{"id":"data"}}
//! < {"id":3,"result":{"id":"data","kind":"disk","slot":2,"address":"03:00.0","state":"unplugging"}}
//! < {"notice":"unplugged","id":"data"}
//! ```
//!
//! `plug_nic` carries the file descriptors of the NIC's tap, and `plug_disk` may carry those of the disk's files
//! ([`descriptor`](crate::descriptor)), because a sandboxed process cannot open files. The VMM closes a disk's files
//! when the lease expires, and a migration destination has none until it owns the guest. When the VMM may have the
//! files, it requests them in `files_wanted` and with a notice, and `disk_files` delivers them. It accepts them in no
//! other way and at no other time.
//!
//! ```text
//! < {"notice":"files_wanted","disk":"root"}
//! > {"id":4,"method":"disk_files","params":{"epoch":41,"disk":"root"}}        with descriptors
//! < {"id":4,"result":{}}
//! ```
//!
//! Devices cannot be plugged, unplugged or changed between `save_attach` and `resume`, and a guest cannot be saved
//! while a device is being added or removed, so a saved guest has exactly the devices in its header. A device with a
//! pending unplug request is saved, and the request stays pending on the destination.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use thiserror::Error;
use uuid::Uuid;

use crate::channel::{ChannelKey, Compression, MAX_CHANNELS};
use crate::config::check_path;
use crate::{DeviceStatus, DiskConfig, NicConfig, UsbDeviceStatus};

/// Incremented when a method or field is added that an older VMM does not know. A VMM lives as long as its guest, so
/// hostd talks to older VMMs after each upgrade.
pub const PROTOCOL_VERSION: u32 = 12;
/// The version of release 0.4, the oldest that hostd supports. `hostd/packaging/debian/preinst` rejects an upgrade while
/// an older VMM runs.
pub const MIN_PROTOCOL_VERSION: u32 = 12;
/// The most ranges in a response to [`Call::TakeDirtyRanges`], so that it fits in a line.
pub const MAX_DIRTY_RANGES: usize = 1024;
/// Maximum line length in either direction, including the newline.
pub const MAX_LINE_BYTES: usize = 64 << 10;
/// Maximum number of concurrent request/response clients.
pub const MAX_CLIENTS: usize = 8;
/// Maximum number of concurrent serial console, VNC and screenshot streams.
pub const MAX_STREAMS: usize = 32;
/// Minimum bandwidth limit for live migration. A slower copy would not complete.
pub const MIN_COPY_BYTES_PER_SECOND: u64 = 64 << 10;

/// A request's method and parameters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "method", content = "params", rename_all = "snake_case")]
pub enum Call {
    /// Identifies the VMM: [`Hello`].
    Hello,
    /// Returns the guest's [`Status`].
    Status,
    /// Extends the lease, and resumes a guest that was paused by lease expiry. Valid only for this process's epoch.
    Confirm {
        epoch: u64,
        deadline_ns: u64,
    },
    /// Stops the vCPUs. Independent of the lease: both must allow the guest to run.
    Pause,
    /// Resumes a guest that was paused by a request, an I/O error (the failed requests are retried), or a completed or
    /// failed save. Rejected with `not_now` during a save: its connection must close first. A guest that is paused for
    /// a migration stays paused, because the destination may already run it; only [`Call::ResumeAfterAbort`] rules that
    /// out.
    Resume,
    /// The migration for which the guest is paused was aborted: resume the guest unless it has another pause reason. No
    /// effect if the guest is not paused for this migration.
    #[serde(rename = "go_on")]
    ResumeAfterAbort {
        migration: u64,
    },
    /// Presses the ACPI power button.
    PowerButton,
    /// Powers the guest off immediately, after draining its disks.
    PowerOff,
    /// Resets the guest. A repeated `id` succeeds without effect, so a retry is safe.
    Reset {
        id: u64,
    },
    /// Sets the balloon target, between [`crate::balloon::MIN_BALLOON_TARGET_BYTES`] and the memory size. The guest
    /// complies on a best-effort basis; `metrics.balloon` shows the progress. Persists across resets.
    BalloonSet {
        bytes: u64,
    },
    /// Switches this connection to the guest's serial console.
    ConsoleAttach,
    /// Switches this connection to the guest's VNC console: RFB 3.8, without a password.
    #[serde(rename = "screen_attach")]
    VncAttach,
    /// Continues a VNC session after migration: the client completed the handshake with the source VMM and has received
    /// updates.
    #[serde(rename = "screen_goes_on")]
    VncResume,
    /// Sends a PNG screenshot and closes the connection.
    #[serde(rename = "picture_attach")]
    ScreenshotAttach,
    /// Switches this connection to the guest agent port. Rejected with `taken` while another client is attached.
    AgentAttach,
    /// Switches this connection to the outgoing guest state stream. The guest is paused immediately or, with `live`, at
    /// the end of the copy. Rejected with `taken` during another client's save.
    SaveAttach {
        /// The migration id. Echoed in [`SaveStatus`], so that a new client can identify the save.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        migration: Option<u64>,
        /// Copies memory while the guest runs. If omitted, the guest is paused immediately.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        live: Option<LiveMigrationLimits>,
    },
    /// Switches this connection to the incoming guest state stream. Allowed once, and only with `--incoming`.
    RestoreAttach,
    /// Runs the loaded guest under this permit. Rejected with `not_now` until the guest is loaded. Returns immediately;
    /// the status and the `resumed` notice show when the guest runs. The process exits if the permit was already used
    /// or a disk cannot be opened.
    Run {
        epoch: u64,
        /// The first deadline. Only for release class lease.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        deadline_ns: Option<u64>,
        /// As [`crate::VmmConfig::started_marker`], for this epoch.
        started_marker: PathBuf,
    },
    /// Counters, as one object.
    Metrics,
    /// Hot-plugs a disk. Returns [`DeviceStatus`], followed by `plugged` or `plug_failed`. The request carries the
    /// disk's files, as for `disk_files`; they are optional without a sandbox.
    PlugDisk {
        config: Box<DiskConfig>,
    },
    /// Passes the open files of a disk in [`Status::disks_needing_files`]: the top file, then the backing chain,
    /// nearest first.
    DiskFiles {
        epoch: u64,
        disk: String,
    },
    /// Suspends I/O on all disks at one instant and closes the files of the listed disks; the guest keeps running.
    /// [`Status::disk_switch`] reports completion or failure. In both cases I/O stays suspended until `open_disks`.
    CloseDisks {
        disks: Vec<String>,
    },
    /// Passes the new files of a closed disk, as for `disk_files`. They must have the same contents; the disk may be
    /// larger.
    StageDisk {
        config: Box<DiskConfig>,
    },
    /// Opens the staged files and resumes disk I/O, which clears [`Status::disk_switch`].
    OpenDisks,
    /// Inserts an ISO image, whose open file is passed with the request, into a CD-ROM drive, or ejects the medium. If
    /// the guest has locked the drive, it gets an eject request, and the call is rejected with `not_now` until it opens
    /// the tray.
    SetMedium {
        drive: String,
        /// Name of the image; `None` to eject.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// Size of the image. The client supplies it because the control thread must not block on storage.
        #[serde(default)]
        bytes: u64,
    },
    /// Hot-plugs a NIC, whose tap is passed with the request: one descriptor, or one per queue pair. Returns
    /// [`DeviceStatus`], followed by `plugged` or `plug_failed`.
    PlugNic {
        config: Box<NicConfig>,
    },
    /// Requests that the guest release a device. Returns [`DeviceStatus`], followed by `unplugged` once the device is
    /// closed, or `kept` if the guest declines. The guest may never respond: repeating the call repeats the request,
    /// and `force` does a surprise removal. A reset also ends the wait. Returns `not_found` if no device has the id, as
    /// after a completed unplug.
    Unplug {
        id: String,
        #[serde(default)]
        force: bool,
    },
    /// Sets a NIC's link state. Persists across resets.
    SetLink {
        nic: String,
        up: bool,
    },
    /// Starts to record which ranges of the disk's top file change. Replaces the record of any earlier session.
    StartDirtyLog {
        disk: String,
        session: u64,
    },
    /// Returns the changed ranges at or after the file offset `from` as `[start, end]` pairs in ascending order, at most
    /// [`MAX_DIRTY_RANGES`], and clears them. `not_found` if another session, or none, is recorded.
    TakeDirtyRanges {
        disk: String,
        session: u64,
        from: u64,
    },
    StopDirtyLog {
        disk: String,
        session: u64,
    },
    /// Gives a guest that was started without a lease its first deadline. The lease lasts until the process ends. For a
    /// guest that has a lease, this is the same as [`Call::Confirm`].
    ArmLease {
        epoch: u64,
        deadline_ns: u64,
    },
    /// Returns this VMM's [`ChannelKey`] for the direct channels of a migration. Idempotent.
    ChannelKey {
        migration: u64,
    },
    /// Passes the TCP socket of one direct channel to the destination, before or after `restore_attach`.
    AddChannel {
        migration: u64,
        number: u16,
        /// The key of the source VMM.
        peer_key: ChannelKey,
    },
    /// Like a live `save_attach`, but the memory is sent over the TCP sockets that are passed with the request, in the
    /// order of their channel numbers. Closing this connection cancels the transfer on all of them.
    SaveOverChannels {
        migration: u64,
        live: LiveMigrationLimits,
        /// The key of the destination VMM.
        peer_key: ChannelKey,
        compression: Compression,
    },
    /// Adds vCPUs and one DIMM, so that the guest has at least these totals. Nothing is ever removed. Succeeds only
    /// if the guest has them; retry after `not_now`. vCPUs cannot be added until the guest's operating system runs.
    Resize {
        vcpus: u16,
        memory_bytes: u64,
    },
    /// Connects a USB device of the host to a port of the guest, from 1, and replaces any other device there. Carries
    /// the descriptor of its usbfs node. Does nothing if the port has a device of this name.
    AttachUsb {
        port: u8,
        name: String,
    },
    /// Disconnects the port's device, if it has one.
    DetachUsb {
        port: u8,
    },
    /// After the reply, the connection carries guest memory as an ELF core file, and then closes. The guest is paused
    /// meanwhile.
    DumpAttach,
    /// Passes the non-blocking socket on which a passthrough disk sends its commands ([`scsi`](crate::scsi)), and
    /// replaces any earlier one. The VMM closes it with the disk, also when the guest resets.
    AttachScsi {
        disk: String,
    },
}

impl Call {
    /// Validates the parameters, independent of the VMM's state.
    fn check(&self) -> Result<(), String> {
        match self {
            Self::SaveAttach { live: Some(limits), .. } | Self::SaveOverChannels { live: limits, .. } => limits.check(),
            Self::AddChannel { number: MAX_CHANNELS.., .. } => Err(format!("number must be below {MAX_CHANNELS}")),
            Self::Run { epoch: 0, .. } => Err("epoch must not be 0".to_owned()),
            Self::Run { started_marker, .. } => {
                check_path("started_marker", started_marker).map_err(|error| error.to_string())
            }
            _ => Ok(()),
        }
    }
}

/// Limits for a live migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LiveMigrationLimits {
    /// Target downtime for the final round, estimated from the measured bandwidth.
    pub downtime_ms: u64,
    /// Bandwidth limit while the guest runs; the final round is unlimited. At least [`MIN_COPY_BYTES_PER_SECOND`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    /// Timeout from the first byte until the guest is paused. Defaults to 800 seconds per GiB of memory, and at least
    /// 150 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
}

impl Default for LiveMigrationLimits {
    fn default() -> Self {
        Self { downtime_ms: 300, bytes_per_second: None, timeout_ms: None }
    }
}

impl LiveMigrationLimits {
    fn check(&self) -> Result<(), String> {
        match self {
            Self { downtime_ms: 0, .. } => Err("downtime_ms must be greater than 0".to_owned()),
            Self { bytes_per_second: Some(rate), .. } if *rate < MIN_COPY_BYTES_PER_SECOND => {
                Err(format!("bytes_per_second is {rate}, but must be at least {MIN_COPY_BYTES_PER_SECOND}"))
            }
            _ => Ok(()),
        }
    }
}

/// One line from a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub id: u64,
    pub call: Call,
}

#[derive(Debug, thiserror::Error)]
pub enum ProtocolError {
    #[error("the line is longer than {MAX_LINE_BYTES} bytes")]
    TooLong,
    #[error("the line is not a request: {reason}")]
    NotARequest {
        /// The request id, if it could be parsed, for the error reply.
        id: Option<u64>,
        reason: String,
    },
}

/// The request envelope. `params` is optional for methods without parameters.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRequest {
    id: u64,
    method: String,
    #[serde(default)]
    params: Value,
}

impl Request {
    /// Encodes a newline-terminated line.
    pub fn encode(&self) -> Vec<u8> {
        let mut line = json!(self.call);
        line["id"] = json!(self.id);
        encode_line(&line)
    }

    pub fn decode(line: &[u8]) -> Result<Self, ProtocolError> {
        if line.len() > MAX_LINE_BYTES {
            return Err(ProtocolError::TooLong);
        }
        let raw: RawRequest =
            serde_json::from_slice(line).map_err(|e| ProtocolError::NotARequest { id: None, reason: e.to_string() })?;
        let no_params = match &raw.params {
            Value::Null => true,
            Value::Object(fields) => fields.is_empty(),
            _ => false,
        };
        let not_a_request = |reason| ProtocolError::NotARequest { id: Some(raw.id), reason };
        let parse_with_params = |params| serde_json::from_value(json!({ "method": raw.method, "params": params }));
        let call: Result<Call, _> = match no_params {
            // The method has either no parameters or only optional ones.
            true => serde_json::from_value(json!({ "method": raw.method })).or_else(|_| parse_with_params(json!({}))),
            false => parse_with_params(raw.params),
        };
        let call = call.map_err(|e| not_a_request(e.to_string()))?;
        call.check().map_err(not_a_request)?;
        Ok(Self { id: raw.id, call })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    BadRequest,
    /// `confirm` named another permit.
    WrongEpoch,
    /// The deadline in `confirm` exceeds the maximum lease duration or has passed.
    BadDeadline,
    /// The guest's release class has no lease.
    NoLease,
    /// The guest is shutting down or restarting.
    #[serde(rename = "not_now")]
    InvalidState,
    /// Another client holds an exclusive resource, or another device has the slot or id.
    #[serde(rename = "taken")]
    InUse,
    /// No device has the id.
    NotFound,
    Failed,
}

/// The error of a failed request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Fault {
    pub code: ErrorCode,
    pub message: String,
}

/// The response to one request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    pub id: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Fault>,
}

/// An asynchronous notification from the VMM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "notice", rename_all = "snake_case")]
pub enum Notice {
    /// The vCPUs are paused. After lease expiry, a second notice follows once the disks are quiesced.
    Paused {
        reason: PauseReason,
        quiesced: bool,
    },
    Resumed,
    /// The guest restarts within this process, under the same epoch.
    Reset,
    /// The guest kernel reported a panic. The configuration determines the action. Sent once per kind until the guest
    /// restarts.
    GuestPanicked {
        kind: PanicKind,
    },
    /// The guest's watchdog expired. The configuration determines the action.
    WatchdogExpired,
    /// The guest is stopping; `exit.json` follows.
    ShuttingDown {
        reason: crate::ExitReason,
    },
    /// A device was plugged in and the guest was notified.
    Plugged {
        id: String,
        slot: u8,
        address: String,
    },
    /// A device could not be opened. The plug request had no effect.
    PlugFailed {
        id: String,
        message: String,
    },
    /// A device was removed, and its disk or tap is closed.
    Unplugged {
        id: String,
    },
    /// The guest declined an unplug request.
    #[serde(rename = "kept")]
    UnplugRejected {
        id: String,
    },
    /// The VMM needs a disk's files to open it.
    #[serde(rename = "files_wanted")]
    FilesRequested {
        disk: String,
    },
}

/// One line from the vmm.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Message {
    Reply(Reply),
    Notice(Notice),
}

impl Reply {
    pub fn ok(id: u64, result: impl Serialize) -> Self {
        match serde_json::to_value(result) {
            Ok(result) => Self { id, result: Some(result), error: None },
            Err(e) => Self::error(id, ErrorCode::Failed, e.to_string()),
        }
    }

    pub fn error(id: u64, code: ErrorCode, message: impl Into<String>) -> Self {
        Self { id, result: None, error: Some(Fault { code, message: message.into() }) }
    }
}

impl Message {
    /// Encodes a newline-terminated line.
    pub fn encode(&self) -> Vec<u8> {
        encode_line(self)
    }

    pub fn decode(line: &[u8]) -> Result<Self, ProtocolError> {
        if line.len() > MAX_LINE_BYTES {
            return Err(ProtocolError::TooLong);
        }
        serde_json::from_slice(line).map_err(|e| ProtocolError::NotARequest { id: None, reason: e.to_string() })
    }
}

fn encode_line(value: &impl Serialize) -> Vec<u8> {
    // Our types have string keys and no failing Serialize, which are the two ways this can fail.
    let mut line = serde_json::to_vec(value).unwrap_or_default();
    line.push(b'\n');
    line
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol: u32,
    pub vm: Uuid,
    pub name: String,
    pub epoch: u64,
    pub pid: u32,
}

impl Hello {
    pub fn check_protocol(&self) -> Result<(), UnsupportedVmm> {
        if self.protocol < MIN_PROTOCOL_VERSION { Err(UnsupportedVmm { protocol: self.protocol }) } else { Ok(()) }
    }
}

/// A VMM below [`MIN_PROTOCOL_VERSION`]. hostd still monitors its guest and renews the lease, so that the VM is not
/// started a second time, and can stop it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the guest's VMM is older than release 0.4 (protocol {protocol}), and is not supported; stop and start the VM")]
pub struct UnsupportedVmm {
    protocol: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseReason {
    /// `pause` over the control socket.
    Requested,
    /// The lease expired. Takes precedence over all other reasons.
    LeaseExpired,
    /// A disk with the stop policy had an I/O error ([`Status::io_error`]). Takes precedence over the reasons below.
    /// `resume` retries.
    IoError,
    /// The guest is being saved or was saved ([`Status::saving`]). Takes precedence over the reasons below.
    Saved,
    /// The incoming guest is not loaded yet, or is waiting for `run` ([`Status::incoming`]). Takes precedence over the
    /// reasons below.
    Incoming,
    /// The guest panicked, and the configured action is to pause. Takes precedence over `requested`; cleared by
    /// `resume`.
    GuestPanicked,
    /// The guest's watchdog expired. Behaves like `guest_panicked`.
    Watchdog,
}

/// The kind of panic that a guest kernel reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PanicKind {
    /// The kernel halts or reboots by itself.
    Panicked,
    /// A crash kernel is writing a dump. Never a reason to stop the guest.
    CrashKernel,
}

/// State of a save.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SaveState {
    Saving,
    /// The whole state was sent.
    Saved,
    /// [`SaveStatus::error`] has the cause.
    Failed,
}

/// The current or most recent save.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveStatus {
    pub state: SaveState,
    /// As in `save_attach`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Counts of 4 KiB pages: in total, scanned, and non-zero.
    pub pages_total: u64,
    pub pages_done: u64,
    pub pages_sent: u64,
    pub bytes_sent: u64,
    /// Pre-copy round; 1 is the pass over all memory. 0 if the save is not live.
    #[serde(default)]
    pub round: u64,
    /// Guest memory known to remain unsent.
    #[serde(default)]
    pub remaining_bytes: u64,
    /// The guest's dirty rate in the last round.
    #[serde(default)]
    pub dirty_bytes_per_second: u64,
    /// vCPU throttling that lets the copy converge. Keeps its last value once the guest is paused.
    #[serde(default)]
    pub throttle_percent: u8,
    /// Live migration only: time from the stop request until the vCPUs were paused, the disks flushed and the device
    /// state read. The remaining memory follows. 0 until then.
    #[serde(default)]
    pub settled_us: u64,
    /// Time from the stop request to the last byte. 0 until then.
    #[serde(default)]
    pub downtime_us: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncomingState {
    /// Waiting for `restore_attach`.
    Waiting,
    Loading,
    /// Waiting for `run`.
    Loaded,
}

/// Progress of an incoming guest. Absent once it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncomingStatus {
    pub state: IncomingState,
    pub bytes_received: u64,
}

/// The disk error that paused a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFault {
    /// The disk's id.
    pub disk: String,
    /// Description of the request and the error.
    #[serde(rename = "what")]
    pub message: String,
    /// The storage is full. This is the usual cause, and adding space fixes it.
    pub no_space: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum RunState {
    Running,
    Paused { reason: PauseReason },
    ShuttingDown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    #[serde(flatten)]
    pub run: RunState,
    /// True when no vCPU runs, no I/O of a shared disk is in the kernel and shared disks are closed.
    pub quiesced: bool,
    /// The lease's deadline in nanoseconds of `CLOCK_BOOTTIME`; `None` for the other release classes.
    pub deadline_ns: Option<u64>,
    pub vcpus: u16,
    /// From the start of the process to the guest's write to the boot-timer port.
    pub boot_time_us: Option<u64>,
    /// Resident memory of this process, excluding guest RAM. Measured at most every 30 seconds.
    pub overhead_bytes: Option<u64>,
    /// Number of guest resets in this process.
    pub resets: u64,
    /// The guest has not run yet: the machine is being built, which may still fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub starting: bool,
    /// A guest process has the agent port open.
    #[serde(default)]
    pub agent_open: bool,
    /// Present while the guest is paused by an I/O error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub io_error: Option<DiskFault>,
    /// Present from `save_attach` to `resume`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saving: Option<SaveStatus>,
    /// Present in a process that was started with `--incoming`, until its guest runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<IncomingStatus>,
    /// Present when the guest's kernel has panicked since it last started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub panic: Option<PanicKind>,
    /// Number of guest panics in this process.
    #[serde(default)]
    pub panics: u64,
    /// Number of watchdog expirations in this process.
    #[serde(default)]
    pub watchdog_expired: u64,
    /// Disks and NICs, by slot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<DeviceStatus>,
    /// Disks that are waiting for `disk_files`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "files_wanted")]
    pub disks_needing_files: Vec<String>,
    /// The medium last inserted into each CD-ROM drive, by drive id. The guest may have ejected it since.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub media: BTreeMap<String, Option<String>>,
    /// Drives whose medium the guest has ejected.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ejected: BTreeSet<String>,
    /// Present from `close_disks` until they are open again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "switch")]
    pub disk_switch: Option<DiskSwitchStatus>,
    /// Highest offset written or attempted in each qcow2 image since it was opened. Used to extend images on block
    /// devices in time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "written")]
    pub written_end_offsets: BTreeMap<String, u64>,
    /// Guest RAM, including hot-plugged memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// A device leaves this list when it is unplugged from the host, and when the lease expires.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub usb_devices: Vec<UsbDeviceStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSwitchStatus {
    pub state: DiskSwitchState,
    /// Disks that need files.
    pub disks: Vec<String>,
    /// Error of the last close or open.
    pub failure: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskSwitchState {
    Closing,
    Closed,
    Opening,
}

#[cfg(test)]
mod tests;
