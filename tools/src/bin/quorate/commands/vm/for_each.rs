//! Runs a command for each of several VMs.

use std::collections::BTreeSet;

use hostd_api::routes;
use hostd_client::client::ClientError;

use crate::args::Format;
use crate::commands::{Context, events};
use crate::exit::Failure;
use crate::output;

/// Runs `action` for one VM after the other, also after a failure. The exit code is that of the first failure.
pub(crate) async fn for_each_vm(
    context: &Context,
    vms: &[String],
    action: impl AsyncFn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if let [vm] = vms {
        return action(vm).await;
    }
    // `vm migrate web1 n2` names a host by mistake, and must not migrate web1 anywhere.
    let (mut ids, mut distinct_vms) = (BTreeSet::new(), Vec::new());
    for vm in vms {
        if ids.insert(context.client.call(routes::vms_show(vm)).await?.item.id) {
            distinct_vms.push(vm);
        }
    }
    let (mut failed_vms, mut first_code) = (Vec::new(), None);
    for vm in distinct_vms {
        // A closed pipe must not leave the remaining VMs out.
        if context.format == Format::Yaml {
            let _ = output::print("---\n");
        }
        let result = match action(vm).await {
            Err(Failure::Client(ClientError::DryRunResult(response))) => {
                events::print_dry_run(context, &response).await
            }
            other => other,
        };
        match result {
            Err(Failure::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
            Err(failure) => {
                let _ = failure.report(context.format);
                first_code.get_or_insert(failure.code());
                failed_vms.push(vm.as_str());
            }
            Ok(()) => {}
        }
    }
    let why = format!("the command failed for {} of {} VMs: {}", failed_vms.len(), ids.len(), failed_vms.join(", "));
    first_code.map_or(Ok(()), |code| Err(Failure::Partial { why, code }))
}
