//! Connects this host's kernel to a domain on Ceph (ADR 93). Each domain has a kernel client of its own, so that a
//! blocklist entry cuts off one host from one domain. `cephfs` mounts, `rbd` maps, and `cluster` sends commands to
//! the monitors and OSDs.

mod cephfs;
mod cluster;
mod rbd;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use statemachine::storage::{CephAccess, DomainPlace, is_ceph_client_address};

use self::cluster::Cluster;
pub use self::cluster::check_key;
use crate::error::reject;
use crate::medium::{Access, Medium};
use crate::system::System;
use crate::{PathContext, Result};

#[derive(Clone, Copy)]
enum Target<'a> {
    FileSystem { name: &'a str, path: &'a str },
    Image { pool: &'a str, image: &'a str },
}

pub struct CephDomain<'a> {
    system: System,
    ceph: &'a CephAccess,
    target: Target<'a>,
    access: Access,
    /// The mount point, or a symlink to the RBD device. It stays the same when the kernel client is replaced.
    local_path: PathBuf,
}

impl<'a> CephDomain<'a> {
    /// `None` if the domain is not on Ceph.
    pub fn new(location: &'a DomainPlace, mounts: &Path, access: Access) -> Option<CephDomain<'a>> {
        let (ceph, target, name) = match location {
            DomainPlace::Cephfs { ceph, file_system: name, path } => {
                (ceph, Target::FileSystem { name, path }, format!("cephfs {name} {path}"))
            }
            DomainPlace::Rbd { ceph, pool, image } => {
                (ceph, Target::Image { pool, image }, format!("rbd {pool} {image}"))
            }
            _ => return None,
        };
        // A later release must find the connections of this one, so no `Debug` format is hashed.
        let identity = format!("{} {} {} {name}", ceph.monitors.join(","), ceph.client, access == Access::ReadWrite);
        let mount_point = mounts.join(&blake3::hash(identity.as_bytes()).to_hex()[..16]);
        Some(CephDomain { system: System::host(), ceph, target, access, local_path: mount_point })
    }

    fn cluster<'b>(&'b self, key: &'b str) -> Result<Cluster<'b>> {
        Cluster::new(&self.system, self.ceph, key)
    }

    /// Never blocks on Ceph.
    pub fn is_connected(&self) -> Result<bool> {
        match self.target {
            Target::FileSystem { .. } => cephfs::is_mounted(self),
            Target::Image { pool, image } => Ok(rbd::find_mapping(self, pool, image).is_some()),
        }
    }

    /// Keeps two threads from creating a client each, of which only one would be registered.
    fn lock(&self) -> Result<File> {
        let path = self.local_path.with_extension("lock");
        path.parent().map_or(Ok(()), fs::create_dir_all).io_context("create", &path)?;
        let file = File::create(&path).io_context("create", &path)?;
        flock(&file, FlockOperation::LockExclusive).io_context("lock", &path).map(|()| file)
    }

    /// Mounts or maps, unless already connected. Only then is `key` called, under the lock, so that its error can
    /// forbid a new client.
    pub fn connect(&self, key: &dyn Fn() -> Result<String>) -> Result<Medium> {
        if !self.is_connected()? {
            let _lock = self.lock()?;
            if !self.is_connected()? {
                let key = key()?;
                let cluster = self.cluster(&key)?;
                match self.target {
                    Target::FileSystem { name, path } => cephfs::mount(self, &cluster, name, path)?,
                    Target::Image { pool, image } => rbd::map(self, &cluster, pool, image)?,
                }
            }
        }
        Ok(match self.target {
            Target::FileSystem { .. } => Medium::Directory(self.local_path.clone()),
            Target::Image { .. } => Medium::Devices(vec![self.local_path.clone()]),
        })
    }

    pub fn disconnect(&self) -> Result {
        let _lock = self.lock()?;
        match self.target {
            Target::FileSystem { .. } => cephfs::unmount(self, &[]),
            Target::Image { pool, image } => rbd::retire(self, pool, image).and_then(|()| rbd::unmap_retired(self)),
        }
    }

    /// Gives up a blocklisted client, which can never be used again, so that [`CephDomain::connect`] creates another.
    pub fn retire_client(&self) -> Result {
        let _lock = self.lock()?;
        match self.target {
            Target::FileSystem { .. } => cephfs::unmount(self, &["--force"]),
            Target::Image { pool, image } => rbd::retire(self, pool, image),
        }
    }

    /// Unmaps the devices of abandoned clients that no volume uses any more.
    pub fn remove_retired_clients(&self) -> Result {
        rbd::unmap_retired(self)
    }

    /// The `address:port/nonce` of the kernel client, if connected.
    pub fn client_address(&self) -> Result<Option<String>> {
        let address = match self.target {
            Target::FileSystem { .. } if cephfs::is_mounted(self)? => Some(cephfs::client_address(self)?),
            Target::FileSystem { .. } => None,
            Target::Image { pool, image } => rbd::find_mapping(self, pool, image).map(|it| it.attribute("client_addr")),
        };
        match address {
            Some(address) if !is_ceph_client_address(&address) => {
                reject(format!("the kernel reports the invalid address {address:?} for its Ceph client"))
            }
            address => Ok(address),
        }
    }

    pub fn blocklist(&self, key: &str) -> Result<Vec<String>> {
        self.cluster(key)?.blocklist()
    }

    fn wait_for_osds(&self, cluster: &Cluster<'_>) -> Result {
        let pools = match self.target {
            Target::FileSystem { name, .. } => cluster.data_pools(name)?,
            Target::Image { pool, image } => {
                vec![cluster.image_info(pool, image)?.data_pool.unwrap_or_else(|| pool.to_owned())]
            }
        };
        pools.iter().try_for_each(|pool| cluster.wait_for_osds(pool))
    }

    /// Succeeds once no OSD accepts a write of the client at `address` to this domain.
    pub fn evict(&self, key: &str, address: &str) -> Result {
        let cluster = self.cluster(key)?;
        cluster.add_to_blocklist(address)?;
        self.wait_for_osds(&cluster)
    }

    /// Fails unless the client stays evicted for longer than any host stalls.
    pub fn check_blocklist_expiry(&self, key: &str, address: &str) -> Result {
        self.cluster(key)?.check_blocklist_expiry(address)
    }

    /// Fails unless Ceph permits every step of an eviction.
    pub fn check_can_evict(&self, key: &str) -> Result {
        let cluster = self.cluster(key)?;
        // In this order, because each blocklist entry creates an OSD map, and a failed check is repeated.
        self.wait_for_osds(&cluster)?;
        cluster.check_blocklist_permission()
    }
}
