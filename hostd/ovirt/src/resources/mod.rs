//! The resources of the API. Each file returns its collections from `collections`.

mod affinity;
mod backups;
mod catalogs;
mod clusters;
pub(crate) mod consoles;
mod data_centers;
mod disks;
mod events;
mod hosts;
mod jobs;
mod labels;
mod networks;
mod permissions;
mod quotas;
pub(crate) mod root;
mod snapshots;
mod statistics;
mod storage_domains;
mod tags;
mod templates;
pub(crate) mod transfers;
pub(crate) mod users;
mod vm;

use crate::Result;
use crate::collection::Collection;
use crate::input::Input;

/// The id of the template `Blank`, of the root tag, and of a VM's CD-ROM drive.
const ZERO_ID: &str = "00000000-0000-0000-0000-000000000000";
const MIB: u64 = 1 << 20;
const ANNOTATION_BYTES_MAX: usize = 4096;

pub(crate) fn collections() -> Vec<Collection> {
    let all = [
        affinity::collections,
        backups::collections,
        catalogs::collections,
        clusters::collections,
        consoles::collections,
        data_centers::collections,
        disks::collections,
        events::collections,
        hosts::collections,
        jobs::collections,
        labels::collections,
        networks::collections,
        permissions::collections,
        quotas::collections,
        snapshots::collections,
        statistics::collections,
        storage_domains::collections,
        tags::collections,
        templates::collections,
        transfers::collections,
        users::collections,
        vm::collections,
    ];
    all.into_iter().flat_map(|collections| collections()).collect()
}

/// Annotations are written after their object, when a rejection would leave the request half done.
pub(crate) fn check_annotation(input: &Input, path: &str, value: &str) -> Result {
    if value.len() > ANNOTATION_BYTES_MAX || value.chars().any(|it| it.is_control() && !"\n\t".contains(it)) {
        return Err(input.invalid(path, &format!("must be at most {ANNOTATION_BYTES_MAX} bytes of plain text")));
    }
    // A client that cannot parse one number loses the whole list.
    match path.ends_with("/major") || path.ends_with("/minor") {
        true => value.parse::<u16>().map(drop).map_err(|_| input.invalid(path, "must be a number")),
        false => Ok(()),
    }
}

/// Consumes an element that becomes an annotation of a VM or disk.
fn annotation(input: &Input, path: &str) -> Result<Option<String>> {
    let value = input.text(path)?;
    value.iter().try_for_each(|value| check_annotation(input, path, value)).map(|()| value)
}

/// The closest name that Quorate accepts for a network, profile or NIC. oVirt's name is kept as an annotation.
fn dns_label(name: &str) -> String {
    let replaced: String = name.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' }).take(60).collect();
    replaced.trim_matches('-').to_ascii_lowercase()
}

/// The name of a value in a table for [`Input::choice`].
fn name_in<T: PartialEq>(options: &[(&'static str, T)], value: T) -> Option<&'static str> {
    options.iter().find(|(_, known)| *known == value).map(|(name, _)| *name)
}
