//! End-to-end storage tests with real hostd processes on loopback, the CLI, qemu-img and a guest that writes. NFS, LUNs
//! and iSCSI need separate kernels: see `lab show domains`.

mod backups;
mod boot_media;
mod changed_domain;
mod disks;
mod encryption;
mod firmware;
mod formats;
mod generation_id;
pub(crate) mod guests;
mod identity;
mod image_sources;
mod images;
mod imports;
mod leases;
mod measure;
mod metadata;
mod migration;
mod model;
mod ovirt;
mod reserve;
mod sizes;
mod sparsify;
mod stalled_leader;
mod transfers;
mod uploads;
mod urls;
mod whole_vm;
