//! Host-side access to storage domains (docs/design/storage.md). The log decides placement and permissions
//! (`statemachine::storage`); hostd connects the two. Every call here may block for as long as the storage does.
//!
//! - [`medium`]: resolves a domain's location to a directory or devices, using [`nfs`], [`iscsi`] and [`lun`]
//!   (multipath).
//! - [`ceph`]: mounts CephFS, maps RBD images, and blocklists the clients of other hosts.
//! - [`store`]: a domain's on-disk layout. [`volumes`]: the connected domains, and their volumes as files or devices
//!   ([`mapper`]). [`luks`]: the devices of encrypted volumes.
//! - [`work`]: the tasks of a job attempt, mostly run by [`qemu_img`]. [`content`]: the guest-visible data of a disk,
//!   for downloads and backups. [`checksum`] and [`qcow2_export`]: that data as a checksum and as a qcow2 file.
//! - [`backup_worker`]: runs `quorate-backup`. [`disk_io`]: how that program reads and writes volumes.
//! - [`merge`]: merges an overlay into its parent, which a guest may be reading.
//! - [`metadata`]: the domain metadata and its fencing token. [`leases`]: the guests that may run. [`recorded`]: which
//!   writes the metadata allows.
//! - [`staged`]: the volume that receives an upload. [`plain_qcow2`]: whether an uploaded qcow2 needs no conversion.
//! - [`reserve`]: the space that jobs leave to running guests. [`rollback`]: detects a log that is older than a domain.
//! - [`mirror`]: copies the volumes of a running guest to another host.
//! - [`reservation`]: evicts hosts from a block domain, with the commands of [`scsi`].
//! - [`passthrough`]: the SCSI commands that a guest sends to its direct LUN.
//! - [`thin`]: how far ahead of its guest a thin volume is extended.
//! - [`import`]: imports existing Quorate and [`ovirt`] domains. [`lvm`] reads volume groups, [`volume_group`] creates
//!   them.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod backup_mounts;
pub mod backup_worker;
pub mod ceph;
pub mod checksum;
pub mod content;
mod direct;
pub mod direct_lun;
pub mod disk_io;
mod error;
mod footprint;
pub mod import;
pub mod iscsi;
pub mod leases;
mod loop_device;
pub mod luks;
pub mod lun;
pub mod lvm;
mod mapper;
pub mod medium;
pub mod merge;
pub mod metadata;
pub mod mirror;
mod nfs;
pub mod ovirt;
pub mod passthrough;
mod plain_qcow2;
mod program;
pub mod qcow2_export;
mod qemu_img;
pub mod recorded;
mod repository;
pub mod reservation;
pub mod reserve;
pub mod rollback;
mod scsi;
pub mod staged;
pub mod store;
mod system;
pub mod thin;
pub mod volume_group;
pub mod volumes;
pub mod work;

pub use self::nfs::mount_repository;
pub use self::repository::{repository_location, with_repository_settings};
pub use error::{Error, PathContext, Result};
