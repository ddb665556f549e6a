//! Lists that this API only reads, and the empty lists of features that Quorate lacks.

use serde_json::{Value, json};

use crate::collection::Collection;
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference};

const SCHEDULING_POLICIES: &str = "none evenly_distributed power_saving vm_evenly_distributed cluster_maintenance";
/// Foreman offers these. Any other name is accepted too.
const OPERATING_SYSTEMS: &str = "other other_linux other_linux_kernel_4 debian_9 freebsdx64 rhcos_x64 rhel_6x64 rhel_7x64 rhel_8x64 \
                       rhel_9x64 sles_11 ubuntu_18_04 windows_10x64 windows_11 windows_2012R2x64 windows_2016x64 \
                       windows_2019x64 windows_2022";
pub(super) const MAC_FILTER: &str = "vdsm-no-mac-spoofing";
const EMPTY_COLLECTIONS: &[(&str, &str)] = &[
    ("vms/*/applications", "application"),
    ("vms/*/sessions", "session"),
    ("hosts/*/hooks", "hook"),
    ("hosts/*/unmanagednetworks", "unmanaged_network"),
    ("hosts/*/nics/*/networklabels", "network_label"),
    ("clusters/*/glustervolumes", "gluster_volume"),
    ("clusters/*/externalnetworkproviders", "external_provider"),
    ("datacenters/*/iscsibonds", "iscsi_bond"),
    ("externalhostproviders", "external_host_provider"),
    ("openstackimageproviders", "openstack_image_provider"),
    ("openstacknetworkproviders", "openstack_network_provider"),
    ("openstackvolumeproviders", "openstack_volume_provider"),
    ("icons", "icon"),
];

pub(super) fn collections() -> Vec<Collection> {
    let names = |path: &'static str, singular, names: &'static str| {
        let root_collection = path.rsplit('/').next().unwrap_or(path);
        let item =
            move |name| reference_by_name(root_collection, name).merged(json!({"name": name, "description": name}));
        Collection::new(path, singular, move |_| async move { Ok(names.split(' ').map(item).collect()) })
    };
    let mut collections = vec![
        names("schedulingpolicies", "scheduling_policy", SCHEDULING_POLICIES).constants(json!({"locked": true})),
        names("operatingsystems", "operating_system", OPERATING_SYSTEMS).constants(json!({"architecture": "x86_64"})),
        names("networkfilters", "network_filter", MAC_FILTER),
        names("clusters/*/networkfilters", "network_filter", MAC_FILTER),
    ];
    collections.extend(
        EMPTY_COLLECTIONS.iter().map(|(path, singular)| Collection::new(path, singular, |_| async { Ok(Vec::new()) })),
    );
    collections
}

/// A reference to an item whose id is derived from its name.
pub(super) fn reference_by_name(collection: &str, name: &str) -> Value {
    reference(collection, uuid_from_name(format!("{collection}/{name}")))
}

pub(super) fn scheduling_policy(name: &str) -> Value {
    reference_by_name("schedulingpolicies", name)
}
