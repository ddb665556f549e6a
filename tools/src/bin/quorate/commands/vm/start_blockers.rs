//! Names what delays or prevents the start of a VM: storage jobs, and the causes of a rejection.

use hostd_api::display::printable;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use hostd_api::simulation::Scenario;
use hostd_api::spec::VmSpecBody;
use hostd_api::storage::JobView;
use hostd_api::vm::VmView;
use statemachine::Seq;
use statemachine::storage::disks_of;
use statemachine::view::VmStatus;

use crate::args::Format;
use crate::commands::Context;
use crate::common::lookup;
use crate::exit::Failure;
use crate::output;

/// `quorate vm why`.
pub(crate) async fn explain_placement(context: &Context, vm: &str) -> Result<(), Failure> {
    let why = context.client.call(routes::vms_why(vm)).await?;
    output::show(context.format, &why)?;
    if context.format == Format::Table
        && why.item.host_name.is_none()
        && let Ok(response) = context.client.call(routes::vms_show(vm)).await
    {
        for note in describe_blocking_jobs(context, &response.item, None).await {
            output::print(&format!("\n{note}\n"))?;
        }
        if let Some(hold) = import_lock_note(context, &response).await {
            output::print(&format!("\nNow: {hold}\n"))?;
        } else if matches!(response.item.status, VmStatus::Down | VmStatus::Suspended)
            && !context.reads_history
            && let Some(cause) = simulate_start(context, vm).await
        {
            output::print(&format!("\nNow: {}\n", printable(&cause)))?;
        }
    }
    Ok(())
}

/// Why the VM's import keeps it from starting.
pub(crate) async fn import_lock_note(context: &Context, vm: &Item<VmView>) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Details {
        import_hold: Option<String>,
    }
    if vm.item.host_name.is_some() {
        return None;
    }
    let (id, query) = (vm.item.id.to_string(), ReadQuery { min_seq: Some(vm.applied_seq), ..ReadQuery::default() });
    let request = routes::vms_show(&id).query(&query).decode_as::<Item<Details>>();
    let read = async { context.client.call(request).await.ok()?.item.import_hold };
    let why = lookup::for_table(context, read).await?;
    Some(printable(&format!("VM {} cannot start: {why}", vm.item.name)))
}

/// Why the VM would not start now. `None` also for a user without a role on the site, who may not simulate.
async fn simulate_start(context: &Context, vm: &str) -> Option<String> {
    context.client.call(routes::status()).await.ok()?;
    context.client.simulate(&Scenario::Start(vm.to_owned())).await.ok()?.vms.pop()?.why
}

/// Warns if no host can use a path that `typed` has. That is no error, because the file may be copied later.
pub(crate) async fn warn_of_paths(context: &Context, vm: &str, spec: &VmSpecBody) {
    let disks = spec.disks.iter().flatten().map(|disk| &disk.path).chain(spec.cdroms.iter().flatten());
    let paths = disks.chain(&spec.kernel).chain(&spec.initrd).chain(&spec.uefi_variables);
    let paths: Vec<_> = paths.filter(|path| path.starts_with('/')).collect();
    if !paths.is_empty()
        && let Some(cause) = lookup::for_table(context, simulate_start(context, vm)).await
        && paths.iter().any(|path| cause.contains(path.as_str()))
    {
        output::advise(context.format, &printable(&cause));
    }
}

/// One line for each unfinished job on the VM or its disks. Jobs that cannot be read are omitted.
pub(crate) async fn describe_blocking_jobs(context: &Context, vm: &VmView, min_seq: Option<Seq>) -> Vec<String> {
    let query = ReadQuery { min_seq, ..ReadQuery::default() };
    // A job of any project can lock the VM.
    let client = context.client.without_project();
    let jobs = client.call(routes::jobs_list().query(&query)).await;
    let mut jobs = jobs.map(|list| list.items).unwrap_or_default();
    jobs.retain(|job| !job.has_ended());
    if jobs.is_empty() {
        return Vec::new();
    }
    let disks = client.call(routes::disks_list().query(&query)).await;
    let mut disks = disks.map(|list| list.items).unwrap_or_default();
    disks.retain(|disk| disks_of(&vm.spec).any(|id| id == disk.id));
    jobs.retain(|job| job.vm == Some(vm.id) || disks.iter().any(|disk| disk.job == Some(job.id)));
    jobs.iter().map(|job| blocking_job_note(&vm.name, job)).collect()
}

fn blocking_job_note(vm: &str, job: &JobView) -> String {
    let next_step = match &job.detail {
        Some(detail) => format!(": {detail}"),
        None => format!("; follow it with `quorate job wait {}`", job.id),
    };
    format!("VM {vm} cannot start until job {} ({} {}) ends{next_step}", job.id, job.kind.name(), job.subject)
}
