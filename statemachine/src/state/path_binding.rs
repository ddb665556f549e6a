//! Which file a VM's disk path stands for (ADR 96). Two hosts can have different files under one path, so a writable
//! path is bound to the host that wrote it, and another host may open it only if it reaches the same file.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{GuestStatus, State, Vm, VmSpec, Volume};
use crate::collect::CollectMap;
use crate::ids::{DiskId, HostId, VmId};
use crate::storage::direct_lun_wwid;

/// By normalized path.
pub type PathBindings = BTreeMap<String, PathBinding>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathBinding {
    /// The host whose file has the guest's data. It may have been removed. `None` if the VM's last start was below
    /// level 14 and failed, because its exit has replaced that of the host on which the guest ran.
    pub host: Option<HostId>,
    /// `None` until that host has reported its file.
    pub identity: Option<FileIdentity>,
}

impl PathBinding {
    pub const FEATURE_LEVEL: u32 = 14;
    /// Above this number of bindings, a VM keeps only those of the paths that it uses.
    pub const MAX_PER_VM: usize = 1024;

    pub fn new(host: HostId, identity: Option<FileIdentity>) -> PathBinding {
        PathBinding { host: Some(host), identity }
    }
}

/// What a host finds under a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FileIdentity {
    pub location: FileLocation,
    /// A digest of the size and of samples of the content. Only for files that the guest does not write.
    pub content: Option<String>,
    /// Digests of the local disks below the file, or of the endpoints of its DRBD resource. They distinguish a
    /// block-level clone, which has the same location. Empty on network storage.
    pub backing: BTreeSet<String>,
}

/// Where a file is stored, in terms that are equal on all hosts that reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileLocation {
    File {
        inode: FileInode,
        /// Absent if the directory has no marker, or if the file is a mount point.
        entry: Option<MarkedEntry>,
        /// A digest of the mount source, on a network file system.
        export: Option<String>,
    },
    Device {
        /// A digest of the WWID, UUID or serial number. Without those, it is valid on one host until that reboots.
        id: String,
    },
}

/// An inode number, and the birth time if the file system reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FileInode {
    pub number: u64,
    pub birth_us: Option<u64>,
}

/// A file name in a directory that has a marker file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MarkedEntry {
    /// A digest of the marker's nonce and the file name.
    pub id: String,
    /// The marker's own inode, which `cp -a` and `rsync` cannot copy with the nonce.
    pub marker: FileInode,
}

impl FileInode {
    /// An NFS client may lack the birth time that its server has.
    fn matches(&self, other: &FileInode) -> bool {
        self.number == other.number
            && self.birth_us.zip(other.birth_us).is_none_or(|(birth_us, other)| birth_us == other)
    }
}

impl MarkedEntry {
    fn matches(&self, other: &MarkedEntry) -> bool {
        self.id == other.id && self.marker.matches(&other.marker)
    }
}

impl FileLocation {
    fn is_same_file(&self, other: &FileLocation) -> bool {
        use FileLocation::{Device, File};
        match (self, other) {
            (File { inode, entry, export }, File { inode: other_inode, entry: other_entry, export: other_export }) => {
                let is_same_file_system = match entry.as_ref().zip(other_entry.as_ref()) {
                    Some((entry, other)) => entry.matches(other),
                    // Inode numbers alone repeat between file systems.
                    None => inode.birth_us.is_some() && other_inode.birth_us.is_some(),
                };
                inode.matches(other_inode) && (is_same_file_system || export.is_some() && export == other_export)
            }
            (Device { id }, Device { id: other }) => id == other,
            (File { .. }, Device { .. }) | (Device { .. }, File { .. }) => false,
        }
    }

    fn is_same_entry(&self, other: &FileLocation) -> bool {
        self.is_same_file(other)
            || self.entry().zip(other.entry()).is_some_and(|(own_entry, other)| own_entry.matches(other))
    }

    fn entry(&self) -> Option<&MarkedEntry> {
        match self {
            FileLocation::File { entry, .. } => entry.as_ref(),
            FileLocation::Device { .. } => None,
        }
    }
}

impl FileIdentity {
    pub const BACKING_MAX: usize = 32;

    /// What a running guest needs, because it has cached the file's content.
    pub fn is_same_file(&self, other: &FileIdentity) -> bool {
        self.location.is_same_file(&other.location) && self.shares_backing(other)
    }

    /// What a start needs: the same file, or one that has replaced it in the same directory.
    pub fn is_same_entry(&self, other: &FileIdentity) -> bool {
        self.location.is_same_entry(&other.location) && self.shares_backing(other)
    }

    /// Whether this may replace the record without a start. A guest may still write a file that has lost its name.
    pub fn may_replace_record(&self, recorded: &FileIdentity) -> bool {
        self.content.is_some() || self.location == recorded.location
    }

    /// One common disk suffices, because a volume can grow onto further disks. An NFS client sees none of its server's.
    fn shares_backing(&self, other: &FileIdentity) -> bool {
        self.backing.is_empty() || other.backing.is_empty() || !self.backing.is_disjoint(&other.backing)
    }

    pub(crate) fn digests(&self) -> impl Iterator<Item = &String> {
        let (id, export) = match &self.location {
            FileLocation::File { entry, export, .. } => (entry.as_ref().map(|entry| &entry.id), export.as_ref()),
            FileLocation::Device { id } => (Some(id), None),
        };
        [id, export, self.content.as_ref()].into_iter().flatten().chain(&self.backing)
    }
}

/// Whether a volume is a file or device of a host, and neither a managed disk nor a direct LUN.
pub fn is_host_path(volume: &Volume<'_>) -> bool {
    DiskId::from_path(volume.path).is_none() && direct_lun_wwid(volume.path).is_none()
}

/// The host paths that hold a guest's data: its writable disks with their backing images, and its UEFI variables.
pub fn bound_volumes(spec: &VmSpec) -> impl Iterator<Item = Volume<'_>> {
    let disks = spec.disks.iter().filter(|disk| !disk.read_only).flat_map(|disk| disk.volumes());
    let variables = spec.uefi_variables.as_deref().filter(|_| spec.machine.has_uefi_variables());
    disks.chain(variables.map(|path| Volume { path, read_only: false, shareable: false })).filter(is_host_path)
}

/// The host paths of read-only disks. They have a binding only if the guest has written them before.
pub fn read_only_volumes(spec: &VmSpec) -> impl Iterator<Item = Volume<'_>> {
    spec.disks.iter().filter(|disk| disk.read_only).flat_map(|disk| disk.volumes()).filter(is_host_path)
}

impl Vm {
    /// The host on which the guest is up, or else that of its last exit if the guest ran there.
    fn last_host(&self) -> Option<HostId> {
        let observation = self.observed.filter(|observed| observed.status != GuestStatus::PoweringUp);
        let exit = self.last_exit.as_ref().filter(|exit| exit.guest_ran());
        observation.map(|observed| observed.host).or(exit.map(|exit| exit.host))
    }
}

impl State {
    /// The bindings of a VM. If it last started below level 14, all of its paths are bound to its last host.
    pub fn path_bindings_of(&self, id: VmId) -> PathBindings {
        if let Some(bindings) = self.path_bindings.get(&id) {
            return bindings.clone();
        }
        let Some(vm) = self.vms.get(&id).filter(|vm| vm.last_host().is_some() || vm.last_exit.is_some()) else {
            return PathBindings::new();
        };
        let paths = self.specs_of(&id, vm).flat_map(bound_volumes).map(|volume| volume.normalized_path());
        paths.map(|path| (path, PathBinding { host: vm.last_host(), identity: None })).collect_map()
    }

    /// The volumes that are bound to `host`, and that it reports without a start, because only the record is left after
    /// its loss: those without an identity, those that can move to other local disks, and the disks that have become
    /// read-only.
    pub fn volumes_to_monitor(&self, id: VmId, host: HostId) -> Vec<Volume<'_>> {
        let Some(vm) = self.vms.get(&id) else { return Vec::new() };
        let bindings = self.path_bindings_of(id);
        let identity = |volume: &Volume<'_>| {
            bindings.get(&volume.normalized_path()).filter(|it| it.host == Some(host)).map(|it| it.identity.as_ref())
        };
        let bound_paths: Vec<_> = self.specs_of(&id, vm).flat_map(bound_volumes).collect();
        let was_written = |volume: &Volume<'_>| {
            identity(volume).is_some()
                && bound_paths.iter().all(|other| other.normalized_path() != volume.normalized_path())
        };
        let read_only: Vec<_> = read_only_volumes(&vm.spec).filter(was_written).collect();
        let can_change = |volume: &Volume<'_>| {
            identity(volume).is_some_and(|file| file.is_none_or(|file| !volume.read_only && !file.backing.is_empty()))
        };
        bound_paths.into_iter().filter(can_change).chain(read_only).collect()
    }

    /// The volumes of `spec` that `host` records before its guest opens them. Only the writer's file counts for a disk
    /// that has become read-only, because a copy is compared by samples.
    pub fn volumes_to_record<'a>(&self, id: VmId, host: HostId, spec: &'a VmSpec) -> Vec<Volume<'a>> {
        let bindings = self.path_bindings_of(id);
        let is_bound_to_host =
            |volume: &Volume<'_>| bindings.get(&volume.normalized_path()).is_some_and(|it| it.host == Some(host));
        read_only_volumes(spec).filter(is_bound_to_host).chain(bound_volumes(spec)).collect()
    }

    /// The volumes that a rebind moves to another host: the writable disks, and the other files that the VM has written.
    pub fn volumes_to_rebind(&self, id: VmId) -> Vec<Volume<'_>> {
        let Some(Vm { spec, .. }) = self.vms.get(&id) else { return Vec::new() };
        let bindings = self.path_bindings_of(id);
        let was_written = |volume: &Volume<'_>| bindings.contains_key(&volume.normalized_path());
        // The first start creates the UEFI variables.
        let exists = |volume: &Volume<'_>| spec.uefi_variables.as_deref() != Some(volume.path) || was_written(volume);
        read_only_volumes(spec).filter(was_written).chain(bound_volumes(spec).filter(exists)).collect()
    }

    /// The hosts to which the paths in the VM's definition are bound.
    pub fn bound_hosts(&self, id: VmId, vm: &Vm) -> BTreeSet<HostId> {
        let mut volumes = bound_volumes(&vm.spec).chain(read_only_volumes(&vm.spec)).peekable();
        let bindings = if volumes.peek().is_some() { self.path_bindings_of(id) } else { PathBindings::new() };
        volumes.filter_map(|volume| bindings.get(&volume.normalized_path())?.host).collect()
    }

    /// The hosts whose file may have the guest's data.
    pub fn possible_writers(&self, vm: VmId, binding: &PathBinding) -> Vec<HostId> {
        if let Some(host) = binding.host {
            return vec![host];
        }
        let cluster = self.vms.get(&vm).map(|vm| vm.cluster);
        let hosts = self.hosts.iter().filter(|(_, host)| Some(host.cluster) == cluster && !host.is_witness());
        hosts.map(|(id, _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(inode: (u64, Option<u64>), marker: Option<(&str, u64, Option<u64>)>, export: Option<&str>) -> FileLocation {
        let entry = marker
            .map(|(id, number, birth_us)| MarkedEntry { id: id.to_owned(), marker: FileInode { number, birth_us } });
        let inode = FileInode { number: inode.0, birth_us: inode.1 };
        FileLocation::File { inode, entry, export: export.map(str::to_owned) }
    }

    #[test]
    fn an_nfs_client_matches_its_server_but_not_a_copy_or_a_clone() {
        let server = file((12, Some(1)), Some(("nonce", 13, Some(2))), None);
        for (what, other, is_same_file, is_same_entry) in [
            ("a client", file((12, None), Some(("nonce", 13, None)), Some("nas")), true, true),
            ("a bind mount of the file", file((12, Some(1)), None, None), true, true),
            ("a replaced file", file((14, Some(3)), Some(("nonce", 13, Some(2))), None), false, true),
            ("a copy of the directory", file((12, Some(3)), Some(("nonce", 13, Some(4))), None), false, false),
            ("a cloned host", file((12, Some(1)), Some(("other", 13, Some(2))), None), false, false),
            ("an equal inode number", file((12, None), None, Some("nas")), false, false),
        ] {
            assert_eq!(
                (server.is_same_file(&other), other.is_same_entry(&server)),
                (is_same_file, is_same_entry),
                "{what}"
            );
        }
    }

    #[test]
    fn an_equal_location_on_other_disks_is_a_clone() {
        let on = |disks: &[&str]| FileIdentity {
            location: file((12, Some(1)), Some(("nonce", 13, Some(2))), None),
            content: None,
            backing: disks.iter().map(ToString::to_string).collect(),
        };
        for (disks, is_same) in [(&["a"][..], true), (&["a", "b"], true), (&[], true), (&["b"], false)] {
            assert_eq!([on(&["a"]).is_same_file(&on(disks)), on(disks).is_same_entry(&on(&["a"]))], [is_same; 2]);
        }
    }

    #[test]
    fn a_directory_without_a_marker_is_identified_by_its_export() {
        let client = |export| file((12, None), None, Some(export));
        assert!(client("nas").is_same_file(&client("nas")));
        assert!(!client("nas").is_same_file(&client("other")));
    }
}
