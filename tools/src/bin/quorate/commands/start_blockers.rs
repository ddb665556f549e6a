//! Names the storage jobs that delay the start of a VM, for `vm start`, `vm show` and `why`.

use hostd_api::read::{List, ReadQuery};
use hostd_api::storage::{DiskView, JobView};
use hostd_api::vm::VmView;
use statemachine::Seq;
use statemachine::storage::disks_of;

use super::Context;
use crate::args::Format;
use crate::exit::Failure;
use crate::output;

/// `quorate why`.
pub async fn why(context: &Context, vm: &str) -> Result<(), Failure> {
    let why = context.client.why(vm).await?;
    output::show(context.format, &why)?;
    if context.format == Format::Table
        && why.item.host_name.is_none()
        && let Ok(shown) = context.client.vm(vm, None).await
    {
        for note in describe(context, &shown.item, None).await {
            output::print(&format!("\n{note}\n"))?;
        }
    }
    Ok(())
}

/// One line for each unfinished job on the VM or its disks. Jobs that cannot be read are omitted.
pub async fn describe(context: &Context, vm: &VmView, min_seq: Option<Seq>) -> Vec<String> {
    let query = ReadQuery { min_seq, ..ReadQuery::default() };
    let jobs = context.client.get::<List<JobView>>(&["v1", "jobs"], &query).await;
    let mut jobs = jobs.map(|list| list.items).unwrap_or_default();
    jobs.retain(|job| !job.is_over());
    if jobs.is_empty() {
        return Vec::new();
    }
    let disks = context.client.get::<List<DiskView>>(&["v1", "disks"], &query).await;
    let mut disks = disks.map(|list| list.items).unwrap_or_default();
    disks.retain(|disk| disks_of(&vm.spec).any(|id| id == disk.id));
    jobs.retain(|job| job.vm == Some(vm.id) || disks.iter().any(|disk| disk.job == Some(job.id)));
    jobs.iter().map(|job| note(&vm.name, job)).collect()
}

fn note(vm: &str, job: &JobView) -> String {
    let next_step = match &job.detail {
        Some(detail) => format!(": {detail}"),
        None => format!("; follow it with `quorate job wait {}`", job.id),
    };
    format!("VM {vm} cannot start until job {} ({} {}) ends{next_step}", job.id, job.kind.name(), job.subject)
}
