//! The resources of the API. Each file returns its collections from `collections`.

mod affinity;
mod backups;
mod bookmarks;
mod built_in_roles;
mod catalogs;
mod clusters;
pub(crate) mod consoles;
mod data_centers;
mod disk_profiles;
mod disk_snapshots;
mod disks;
mod events;
mod export_domains;
mod exports;
mod external_events;
mod external_jobs;
mod fence_agents;
mod host_hardware;
mod host_network_setup;
mod host_nics;
mod hosts;
mod instance_types;
mod jobs;
mod labels;
mod luns;
mod mac_pools;
mod memberships;
mod network_usages;
mod networks;
mod ova;
mod permissions;
mod permits;
pub mod plan;
mod pools;
pub(crate) mod power_saving;
mod qos;
mod quota_limits;
pub(crate) mod quotas;
mod records;
mod roles;
pub(crate) mod root;
mod snapshots;
mod statistics;
mod storage_connections;
mod storage_domains;
pub(crate) mod system_options;
pub(crate) mod tags;
mod templates;
pub(crate) mod transfers;
mod user_settings;
pub(crate) mod users;
mod vm;
mod vnic_profiles;

pub use self::vm::copies::set_origin_template;
pub(crate) use self::vm::ovf::with_configuration;
use crate::Result;
use crate::collection::Collection;
use crate::input::Input;

const DERIVED_NAME_CHARS_MAX: usize = 60;

/// The id of the template `Blank`, of the root tag, and of a VM's CD-ROM drive.
pub(crate) const ZERO_ID: &str = "00000000-0000-0000-0000-000000000000";
const MIB: u64 = 1 << 20;
const ANNOTATION_BYTES_MAX: usize = 4096;

pub(crate) fn collections() -> Vec<Collection> {
    let constructors = [
        affinity::collections,
        backups::collections,
        catalogs::collections,
        clusters::collections,
        consoles::collections,
        data_centers::collections,
        disk_profiles::collections,
        disk_snapshots::collections,
        disks::collections,
        events::collections,
        exports::collections,
        hosts::collections,
        bookmarks::collections,
        fence_agents::collections,
        host_hardware::collections,
        host_nics::collections,
        mac_pools::collections,
        qos::collections,
        system_options::collections,
        vnic_profiles::collections,
        instance_types::collections,
        jobs::collections,
        labels::collections,
        networks::collections,
        ova::collections,
        permissions::collections,
        pools::collections,
        quotas::collections,
        roles::collections,
        snapshots::collections,
        statistics::collections,
        storage_connections::collections,
        storage_domains::collections,
        tags::collections,
        templates::collections,
        transfers::collections,
        user_settings::collections,
        users::collections,
        vm::collections,
    ];
    constructors.into_iter().flat_map(|collections| collections()).collect()
}

pub(crate) fn is_valid_annotation(value: &str) -> bool {
    value.len() <= ANNOTATION_BYTES_MAX && !value.chars().any(|it| it.is_control() && !"\n\t".contains(it))
}

/// Annotations are written after their object, when a rejection would leave the request half done.
pub(crate) fn check_annotation(input: &Input, path: &str, value: &str) -> Result {
    match is_valid_annotation(value) {
        true => Ok(()),
        false => Err(input.invalid(path, &format!("must be at most {ANNOTATION_BYTES_MAX} bytes of plain text"))),
    }
}

/// Consumes an element that becomes an annotation of a VM or disk.
fn read_annotation_value(input: &Input, path: &str) -> Result<Option<String>> {
    let value = input.text(path)?;
    value.iter().try_for_each(|value| check_annotation(input, path, value)).map(|()| value)
}

/// The closest name that Quorate accepts for a network, profile or NIC. oVirt's name is kept as an annotation.
fn dns_label(name: &str) -> String {
    let replaced: String =
        name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' }).take(DERIVED_NAME_CHARS_MAX).collect();
    replaced.trim_matches('-').to_ascii_lowercase()
}

/// The name of a value in a table for [`Input::choice`].
fn option_name<T: PartialEq>(options: &[(&'static str, T)], value: T) -> Option<&'static str> {
    options.iter().find(|(_, option_value)| *option_value == value).map(|(name, _)| *name)
}
