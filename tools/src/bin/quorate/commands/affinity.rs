//! `quorate affinity ...`.

use hostd_api::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use hostd_api::read::List;

use super::Context;
use crate::args::AffinityCommand;
use crate::exit::Failure;
use crate::output::{self, AffinityStatus, Show};

pub(crate) async fn run(context: &Context, command: AffinityCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        AffinityCommand::Create { name, cluster, rules, vm, host } => {
            let body = AffinityGroupCreate {
                name,
                cluster,
                priority: rules.priority,
                among_vms: rules.vms.map(Into::into).unwrap_or_default(),
                with_hosts: rules.hosts.map(Into::into).unwrap_or_default(),
                vms: vm,
                hosts: host,
            };
            let response = client.affinity_group_create(&body).await?;
            output::done(
                context.format,
                &response,
                &format!("affinity group {} created (seq {})", body.name, response.seq),
            )
        }
        AffinityCommand::Set { group, rename, rules, add_vm, remove_vm, add_host, remove_host } => {
            let patch = AffinityGroupPatch {
                name: rename,
                priority: rules.priority,
                among_vms: rules.vms.map(Into::into),
                with_hosts: rules.hosts.map(Into::into),
                add_vms: add_vm,
                remove_vms: remove_vm,
                add_hosts: add_host,
                remove_hosts: remove_host,
            };
            if patch == AffinityGroupPatch::default() {
                let why = "no change specified; see `quorate affinity set --help`";
                return Err(Failure::Usage(why.to_owned()));
            }
            let response = client.affinity_group_change(&group, &patch).await?;
            output::done(context.format, &response, &format!("affinity group {group} updated (seq {})", response.seq))
        }
        AffinityCommand::Show { name } => super::listed::show::<AffinityGroupView>(context, &name).await,
        AffinityCommand::List => output::show(context.format, &client.affinity_groups().await?),
        AffinityCommand::Violations => {
            let groups = client.affinity_groups().await?;
            let (applied_seq, status) = (groups.applied_seq, AffinityStatus::of(groups));
            let list = List { applied_seq, items: Vec::from_iter(&status.0) };
            output::done(context.format, &list, status.table().trim_end())?;
            match status.0.is_empty() {
                true => Ok(()),
                false => Err(Failure::OperationFailed(
                    "affinity rules are violated; VMs that allow it are migrated automatically".to_owned(),
                )),
            }
        }
        AffinityCommand::Delete { group } => {
            let response = client.affinity_group_remove(&group).await?;
            output::done(context.format, &response, &format!("affinity group {group} deleted (seq {})", response.seq))
        }
    }
}
