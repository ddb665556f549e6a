//! The servers that hosts connect to, as the entries of the state specify them.

use std::sync::Arc;

use crate::backup::{Repository, RepositoryLocation, RepositorySettings};
use crate::digest::{Digest, DigestMap, MapKey, MapValue};
use crate::state::{Directory, DirectoryProtocol, FenceDevice, VmImportRecord, Webhook};
use crate::storage::{Domain, DomainPlace, ImageSource, Iscsi, RegisteredLun};

/// The fence agent options that locate a device.
const FENCE_ADDRESS_OPTIONS: [&str; 4] = ["ip", "ipaddr", "host", "hostname"];

/// A server, by how much of it guests are denied.
pub(crate) enum Server<'a> {
    /// Storage or a fence device: the whole address, because these have further ports that trust the hosts.
    Dedicated(&'a str),
    /// The URL of an S3 endpoint: the whole address, unless it is a public service.
    ObjectStore(&'a str),
    /// The URL of a service whose machine often serves guests too: only its port, unless it is a public service.
    Service(&'a str),
}

pub(crate) trait ServerMap {
    fn digest(&self) -> Digest;
    fn servers(&self) -> Vec<Server<'_>>;
}

trait HasServers {
    fn servers(&self) -> Vec<Server<'_>>;
}

impl<K: MapKey, V: MapValue + HasServers> ServerMap for DigestMap<K, V> {
    fn digest(&self) -> Digest {
        DigestMap::digest(self)
    }

    fn servers(&self) -> Vec<Server<'_>> {
        self.values().flat_map(HasServers::servers).collect()
    }
}

impl HasServers for Domain {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.location {
            DomainPlace::Nfs { export, .. } => vec![nfs_server(export)],
            DomainPlace::Block { iscsi, .. } => iscsi_portals(iscsi.as_ref()),
            DomainPlace::Cephfs { ceph, .. } | DomainPlace::Rbd { ceph, .. } => {
                ceph.monitors.iter().map(|monitor| Server::Dedicated(monitor)).collect()
            }
            // Each host finds the server of a directory in its own mounts.
            DomainPlace::Local { .. } | DomainPlace::Shared { .. } => Vec::new(),
        }
    }
}

impl HasServers for RegisteredLun {
    fn servers(&self) -> Vec<Server<'_>> {
        iscsi_portals(self.iscsi.as_ref())
    }
}

impl HasServers for Vec<FenceDevice> {
    fn servers(&self) -> Vec<Server<'_>> {
        let options = self.iter().flat_map(|device| &device.options);
        let servers = options.filter_map(|(option, value)| match FENCE_ADDRESS_OPTIONS.contains(&option.as_str()) {
            true => Some(Server::Dedicated(value)),
            // Such as `auth_url` of `fence_openstack`.
            false => value.contains("://").then_some(Server::Service(value)),
        });
        servers.collect()
    }
}

/// Copy targets and the repositories that are shared with another site are entries of this kind too.
impl HasServers for Repository {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.location {
            RepositoryLocation::S3 { url, .. } => vec![Server::ObjectStore(url)],
            RepositoryLocation::Nfs { export, .. } => vec![nfs_server(export)],
            RepositoryLocation::Directory { .. } => Vec::new(),
        }
    }
}

/// A proxy would relay a guest's requests to the repository.
impl HasServers for RepositorySettings {
    fn servers(&self) -> Vec<Server<'_>> {
        self.proxy.iter().map(|url| Server::Service(url)).collect()
    }
}

impl HasServers for Arc<Directory> {
    fn servers(&self) -> Vec<Server<'_>> {
        match &self.protocol {
            DirectoryProtocol::Ldap(ldap) => ldap.urls.iter().map(|url| Server::Service(url)).collect(),
            DirectoryProtocol::Oidc(provider) => vec![Server::Service(&provider.issuer)],
        }
    }
}

impl HasServers for Webhook {
    fn servers(&self) -> Vec<Server<'_>> {
        vec![Server::Service(&self.shown_url)]
    }
}

impl HasServers for ImageSource {
    fn servers(&self) -> Vec<Server<'_>> {
        let urls = self.settings.checksum_url.iter().chain([&self.settings.url]);
        urls.map(|url| Server::Service(&url.redacted)).collect()
    }
}

impl HasServers for VmImportRecord {
    fn servers(&self) -> Vec<Server<'_>> {
        vec![Server::Service(&self.source)]
    }
}

fn nfs_server(export: &str) -> Server<'_> {
    Server::Dedicated(export.split_once(":/").map_or(export, |(server, _)| server))
}

fn iscsi_portals(iscsi: Option<&Iscsi>) -> Vec<Server<'_>> {
    iscsi.into_iter().flat_map(|iscsi| iscsi.portal.split(',')).map(Server::Dedicated).collect()
}
