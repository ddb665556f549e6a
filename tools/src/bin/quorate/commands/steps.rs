//! Commands that send several writes: one for each VM, or one for each part of an object.

use std::collections::BTreeSet;

use futures::future::{FutureExt, LocalBoxFuture};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;

use super::{Context, events};
use crate::args::Format;
use crate::exit::Failure;
use crate::output;

type PendingWrite<'a> = LocalBoxFuture<'a, Result<WriteResponse, Failure>>;

/// The writes that change the parts of one object, for hosts of earlier releases, which cannot change several at
/// once. They are not atomic, so an error lists the applied ones.
pub struct Steps<'a> {
    context: &'a Context,
    steps: Vec<(&'static str, PendingWrite<'a>)>,
}

impl<'a> Steps<'a> {
    pub fn new(context: &'a Context) -> Steps<'a> {
        Steps { context, steps: Vec::new() }
    }

    pub fn push(&mut self, part: &'static str, write: impl Future<Output = Result<WriteResponse, Failure>> + 'a) {
        self.steps.push((part, write.boxed_local()));
    }

    /// Sends `combined` in place of several writes. Returns the response to the last write, if there was any.
    pub async fn run(
        self,
        combined: impl Future<Output = Result<WriteResponse, Failure>>,
    ) -> Result<Option<WriteResponse>, Failure> {
        if self.steps.len() > 1 {
            match combined.await {
                Err(Failure::Client(error)) if is_unknown_route(&error) => {}
                result => return result.map(Some),
            }
        }
        let parts: Vec<&str> = self.steps.iter().map(|(part, _)| *part).collect();
        if self.context.is_dry_run && parts.len() > 1 {
            let why = format!("--dry-run supports one change at a time; try {} separately", parts.join(" and "));
            return Err(Failure::Usage(why));
        }
        let mut last = None;
        for (index, (_, write)) in self.steps.into_iter().enumerate() {
            let result = write.await;
            if result.is_err() && index > 0 {
                output::warn(&format!(
                    "changed {}, but not {}",
                    parts[..index].join(" and "),
                    parts[index..].join(" or ")
                ));
            }
            last = Some(result?);
        }
        Ok(last)
    }
}

pub fn is_unknown_route(error: &ClientError) -> bool {
    let ClientError::Problem(problem) = error else { return false };
    problem.status == 405 || problem.status == 404 && problem.sentence().contains("openapi.json")
}

/// Runs `action` for one VM after the other, also after a failure. The exit code is that of the first failure.
pub async fn for_each_vm(
    context: &Context,
    vms: &[String],
    action: impl AsyncFn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if let [vm] = vms {
        return action(vm).await;
    }
    // `vm migrate web1 n2` names a host by mistake, and must not migrate web1 anywhere.
    let (mut ids, mut distinct) = (BTreeSet::new(), Vec::new());
    for vm in vms {
        if ids.insert(context.client.vm(vm, None).await?.item.id) {
            distinct.push(vm);
        }
    }
    let (mut failed, mut first_code) = (Vec::new(), None);
    for vm in distinct {
        // A closed pipe must not leave the remaining VMs out.
        if context.format == Format::Yaml {
            let _ = output::print("---\n");
        }
        let result = match action(vm).await {
            Err(Failure::Client(ClientError::Tried(response))) => events::print_dry_run(context, &response).await,
            other => other,
        };
        match result {
            Err(Failure::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
            Err(failure) => {
                let _ = failure.report(context.format);
                first_code.get_or_insert(failure.code());
                failed.push(vm.as_str());
            }
            Ok(()) => {}
        }
    }
    let why = format!("the command failed for {} of {} VMs: {}", failed.len(), ids.len(), failed.join(", "));
    first_code.map_or(Ok(()), |code| Err(Failure::Partial { why, code }))
}
