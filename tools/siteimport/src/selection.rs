//! The VMs of a step, and which of them have to move together.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::search::SearchQuery;
use hostd_api::site_import::VmImportPhase;
use uuid::Uuid;

use crate::record::ImportRecord;
use crate::{Error, Result, Target};

#[derive(Debug, Clone)]
pub enum Selection {
    /// Those that the step applies to.
    All,
    /// Names or ids.
    Named(Vec<String>),
    /// In this site's search language.
    Search(String),
}

/// VMs that belong together, and why.
pub(crate) struct MoveConstraint {
    pub(crate) vms: BTreeSet<Uuid>,
    pub(crate) reason: String,
}

/// The records of `source`, in the order of their names.
pub(crate) async fn load_records(target: &Target, source: &str) -> Result<Vec<ImportRecord>> {
    let (mut source_records, foreign_records): (Vec<_>, Vec<_>) =
        ImportRecord::load_all(target).await?.into_iter().partition(|it| it.source == source);
    source_records.sort_by(|a, b| a.name.cmp(&b.name));
    match (source_records.is_empty(), foreign_records.first()) {
        (false, _) => Ok(source_records),
        (true, None) => Err(Error::failed(format!("no VM is being imported from {source}; run `plan` and `apply`"))),
        (true, Some(other)) => {
            Err(Error::failed(format!("no VM is being imported from {source}, but some are from {}", other.source)))
        }
    }
}

/// A VM that is named is selected in any phase, so that the step can explain why it does not apply.
pub(crate) async fn select(
    target: &Target,
    records: &[ImportRecord],
    selection: &Selection,
    phases: &[VmImportPhase],
) -> Result<BTreeSet<Uuid>> {
    let applicable = records.iter().filter(|it| phases.contains(&it.phase)).map(|it| it.vm);
    match selection {
        Selection::All => Ok(applicable.collect()),
        Selection::Search(search) => {
            let query = SearchQuery { search: Some(search.clone()), ..SearchQuery::default() };
            let matched = target.client.call(routes::search_vms_ids().query(&query).decode_as::<List<Uuid>>()).await?;
            let matched: BTreeSet<_> = matched.items.into_iter().collect();
            match records.iter().any(|it| matched.contains(&it.vm)) {
                true => Ok(applicable.filter(|id| matched.contains(id)).collect()),
                false => Err(Error::failed("the search matches no VM of this import; try it with `quorate vm list`")),
            }
        }
        Selection::Named(names) => {
            let find = |name: &String| {
                let matched = records.iter().find(|it| it.name == *name || name.parse() == Ok(it.vm));
                matched.map(|it| it.vm).ok_or_else(|| {
                    Error::failed(format!("VM {name} is not part of this import; use a name that `status` lists, or for a new VM run `plan` \
                         and `apply`"))
                })
            };
            names.iter().map(find).collect()
        }
    }
}

/// A disk or direct LUN must have its writers on one side.
pub(crate) fn shared_disk_constraints(records: &[ImportRecord]) -> Vec<MoveConstraint> {
    let mut users: BTreeMap<String, BTreeSet<Uuid>> = BTreeMap::new();
    for record in records {
        let disks = record.progress.disks.keys().map(|id| format!("disk {id}"));
        for disk in disks.chain(record.progress.luns.iter().map(|lun| format!("LUN {}", lun.wwid))) {
            users.entry(disk).or_default().insert(record.vm);
        }
    }
    let shared = users.into_iter().filter(|(_, vms)| vms.len() > 1);
    shared.map(|(disk, vms)| MoveConstraint { vms, reason: format!("they share {disk}; name all of them") }).collect()
}

/// Only among the VMs that are still on the source.
pub(crate) async fn affinity_constraints(target: &Target, records: &[ImportRecord]) -> Result<Vec<MoveConstraint>> {
    let unmoved = records.iter().filter(|it| it.phase != VmImportPhase::Moved);
    let ids: BTreeMap<&str, Uuid> = unmoved.map(|it| (it.name.as_str(), it.vm)).collect();
    let groups = target.client.call(routes::affinity_groups_list()).await?.items;
    let positive_groups = groups.into_iter().filter(|it| it.among_vms.is_together());
    let constraints = positive_groups.map(|group| MoveConstraint {
        vms: group.vms.iter().filter_map(|name| ids.get(name.as_str()).copied()).collect(),
        reason: format!("affinity group {} keeps them together; name all of them, or add --split-groups", group.name),
    });
    Ok(constraints.collect())
}

/// Fails if a bond reaches a VM that is not selected, because the step must not stop a VM that the operator has not named.
pub(crate) fn group_by_constraints(
    records: &[ImportRecord],
    selected: &BTreeSet<Uuid>,
    constraints: &[MoveConstraint],
) -> Result<Vec<Vec<Uuid>>> {
    let mut groups: Vec<Vec<Uuid>> =
        records.iter().filter(|it| selected.contains(&it.vm)).map(|it| vec![it.vm]).collect();
    let mut group_of: BTreeMap<Uuid, usize> = groups.iter().enumerate().map(|(index, it)| (it[0], index)).collect();
    for constraint in constraints.iter().filter(|it| !it.vms.is_disjoint(selected)) {
        if !constraint.vms.is_subset(selected) {
            let names: Vec<_> =
                records.iter().filter(|it| constraint.vms.contains(&it.vm)).map(|it| &*it.name).collect();
            return Err(Error::failed(format!(
                "the VMs {} move together, because {}",
                names.join(", "),
                constraint.reason
            )));
        }
        let group_indexes: BTreeSet<usize> = constraint.vms.iter().filter_map(|vm| group_of.get(vm).copied()).collect();
        let members: Vec<Uuid> = group_indexes.iter().flat_map(|index| std::mem::take(&mut groups[*index])).collect();
        if let Some(&first) = group_indexes.first() {
            group_of.extend(members.iter().map(|vm| (*vm, first)));
            groups[first] = members;
        }
    }
    groups.retain(|group| !group.is_empty());
    Ok(groups)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{DiskProgress, ImportedLun, Progress};

    fn record(number: u128, disks: &[u128]) -> ImportRecord {
        let disks = disks.iter().map(|disk| (Uuid::from_u128(*disk), DiskProgress::default())).collect();
        ImportRecord {
            vm: Uuid::from_u128(number),
            name: format!("vm{number}"),
            source: String::new(),
            phase: VmImportPhase::Copying,
            summary: String::new(),
            progress: Progress { disks, ..Progress::default() },
            revision: 1,
        }
    }

    #[test]
    fn vms_that_share_disks_move_together_and_only_if_all_are_named() {
        let records = [record(1, &[10]), record(2, &[20]), record(3, &[11]), record(4, &[10, 11])];
        let (bonds, ids) = (shared_disk_constraints(&records), |all: &[u128]| {
            Vec::from_iter(all.iter().map(|it| Uuid::from_u128(*it)))
        });
        let grouped = |named: &[u128]| group_by_constraints(&records, &ids(named).into_iter().collect(), &bonds);
        assert_eq!(grouped(&[1, 2, 3, 4]).unwrap(), [ids(&[1, 4, 3]), ids(&[2])]);
        assert_eq!(grouped(&[2]).unwrap(), [ids(&[2])]);
        assert!(grouped(&[1, 4]).unwrap_err().to_string().starts_with("the VMs vm3, vm4 move together"));
    }

    #[test]
    fn vms_that_share_a_direct_lun_move_together() {
        let mut records = [record(1, &[]), record(2, &[]), record(3, &[])];
        for (record, wwid) in records.iter_mut().zip(["3600a", "3600b", "3600a"]) {
            record.progress.luns.push(ImportedLun { wwid: wwid.to_owned(), is_shareable: true });
        }
        let error = group_by_constraints(&records, &[records[0].vm].into(), &shared_disk_constraints(&records))
            .unwrap_err()
            .to_string();
        assert!(error.starts_with("the VMs vm1, vm3 move together, because they share LUN 3600a"), "{error}");
    }
}
