//! The interface between hostd and a VMM process. This is the only crate that they share.
//!
//! 1. hostd writes a [`VmmConfig`] to a file and runs `vmm run --sandbox --config FILE --control SOCKET --lock-fd N
//!    --tap-fd ID=N`, with one file descriptor for the VM's lock and one per tap queue of each NIC.
//! 2. They exchange JSON lines on the control socket: [`Request`], [`Reply`], [`Notice`] ([`protocol`]). With
//!    `--incoming`, the VMM receives a guest from another process, and the permit arrives with [`Call::Run`].
//! 3. When the guest has stopped, the VMM writes an [`ExitReport`] and exits with the matching code ([`exit`]).
//!
//! Start reading at [`config`]. The crate mostly holds data types and pure functions; [`descriptor`] and [`open`] do
//! I/O. The socket server is in the VMM.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod balloon;
pub mod channel;
pub mod config;
pub mod cpu;
pub mod descriptor;
pub mod device;
pub mod disk;
pub mod exit;
pub mod firmware;
pub mod host;
mod host_device;
pub mod image;
pub mod lock;
pub mod open;
pub mod probe;
pub mod protocol;
mod resize;
pub mod scsi;
pub mod slots;
pub mod variables;

pub use config::{
    CdromConfig, ConfigError, FirmwareConfig, Identity, LeaseConfig, LogLevel, MachineType, MediumConfig, NicConfig,
    NicModel, OnPanic, OsKind, ReleaseClass, SystemStrings, VmmConfig, WatchdogAction, WatchdogConfig,
};
pub use cpu::{CpuConfig, CpuModel};
pub use device::{DeviceConfig, DeviceKind, DeviceState, DeviceStatus};
pub use disk::{BackingImage, BlockSize, Discard, DiskBus, DiskConfig, DiskFormat, OnError, RateLimit};
pub use exit::{ExitError, ExitReason, ExitReport};
pub use guest::MigrationPolicy;
pub use host::{HostProcessor, HugePages};
pub use host_device::{PciDeviceConfig, UsbDeviceStatus};
pub use protocol::{
    Call, DiskFault, DiskSwitchState, DiskSwitchStatus, ErrorCode, Fault, Hello, IncomingState, IncomingStatus,
    LiveMigrationLimits, Message, Notice, PanicKind, PauseReason, ProtocolError, Reply, Request, RunState, SaveState,
    SaveStatus, Status,
};

/// Maximum lease duration: 12 s from the send time of the host's heartbeat, plus half a second for hostd's rounding. A
/// later deadline is a bug or predates a reboot, and is rejected.
pub const MAX_LEASE_NS: u64 = 12_500_000_000;
/// Time from lease expiry until a guest must be quiesced (no running vCPU, no disk I/O in flight). Otherwise the host
/// is reset.
pub const QUIESCE_TIMEOUT_NS: u64 = 5_000_000_000;
