//! Storage as users have it: real hosts as processes on this machine's loopback, the command line, qemu-img, and a guest that writes.
//! NFS, LUNs and iSCSI need kernels of their own: `lab show domains`.

mod backups;
mod disks;
mod firmware;
mod generation_id;
mod guests;
mod images;
mod imports;
mod leases;
mod measure;
mod migration;
mod model;
mod ovirt;
mod records;
mod reserve;
mod returning;
mod transfers;
mod uploads;
mod urls;
mod whole_vm;
