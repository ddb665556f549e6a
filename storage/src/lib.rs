//! Storage domains as one host touches them (docs/design/storage.md). What is where, and who may do what, is the log's to say
//! (`statemachine::storage`); hostd brings the two together. Every call here may block for as long as its storage does.
//!
//! - [`medium`]: from a domain's place to a directory or devices, by [`nfs`], [`iscsi`] and [`lun`] (multipath).
//! - [`store`]: a domain on its medium. [`volumes`]: those that this host has, and their volumes as files or devices ([`mapper`]).
//! - [`work`]: the tasks of an attempt, mostly by [`qemu_img`]. [`content`]: a disk as its guest reads it, for downloads and backups.
//! - [`merge`]: an overlay into its parent, which a guest may be reading.
//! - [`records`]: what a domain says of itself, and the token that guards that. [`leases`]: the guests that may run. [`recorded`]: what may be written.
//! - [`staged`]: the volume that receives an upload. [`plain_qcow2`]: whether an uploaded qcow2 needs no conversion.
//! - [`reserve`]: the space that jobs leave to running guests. [`rollback`]: detects a log that is older than a domain.
//! - [`mirror`]: copies the volumes of a running guest to another host.
//! - [`thin`]: how far ahead of its guest a thin volume is extended.
//! - [`import`]: domains that exist, ours and those of [`ovirt`]. [`lvm`] reads volume groups, [`volume_group`] makes them.

pub mod content;
mod direct;
mod error;
mod footprint;
pub mod import;
pub mod iscsi;
pub mod leases;
pub mod lun;
pub mod lvm;
mod mapper;
pub mod medium;
pub mod merge;
pub mod mirror;
mod nfs;
pub mod ovirt;
mod plain_qcow2;
mod program;
mod qemu_img;
pub mod recorded;
pub mod records;
pub mod reserve;
pub mod rollback;
pub mod staged;
pub mod store;
mod system;
pub mod thin;
pub mod volume_group;
pub mod volumes;
pub mod work;

pub use error::{At, Error, Result};

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
