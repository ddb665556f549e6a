//! `quorate template ...` and `quorate vm clone`.

use clap::{Args, Subcommand};
use hostd_api::read::List;
use hostd_api::routes::{self, Request};
use hostd_api::spec::VmSpecBody;
use hostd_api::storage::{OriginalBody, TemplateCreate, TemplateView, VmClone};
use hostd_api::write::WriteResponse;

use super::Context;
use crate::commands::job::{print_success, wait_and_report};
use crate::commands::vm::tpm;
use crate::common::{listed, owners};
use crate::exit::Failure;
use crate::output::{Table, Tabular, comma_list, format_mib, rows, yes_no};

/// Arguments of commands that copy a VM's disks.
#[derive(Debug, Args)]
pub(crate) struct DuplicateArgs {
    /// Source VM, which may be running
    pub vm: String,
    pub name: String,
    /// Copy the VM as of this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    /// Storage domain for the new disks [default: the domain of each source disk]
    #[arg(long, value_name = "DOMAIN")]
    pub storage: Option<String>,
    /// Keep the TPM keys of the source, which BitLocker needs [default: new keys]
    #[arg(long)]
    pub keep_tpm: bool,
}

impl DuplicateArgs {
    pub(crate) fn clone_source(&self) -> OriginalBody {
        match self.snapshot.clone() {
            Some(snapshot) => OriginalBody::Snapshot { vm: self.vm.clone(), snapshot },
            None => OriginalBody::Vm(self.vm.clone()),
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum TemplateCommand {
    /// List templates with their versions
    #[command(after_help = "Example:\n  quorate template list")]
    List,
    /// Show the newest version of a template, or NAME@VERSION
    #[command(after_help = "Example:\n  quorate template show debian-13")]
    Show { name: String },
    /// Create a template from a VM; an existing name gets a new version
    #[command(after_help = "Example:\n  quorate template create web1 debian-13 --seal")]
    Create {
        #[command(flatten)]
        from: DuplicateArgs,
        /// Description of the template
        #[arg(long = "description", value_name = "TEXT", default_value = "", hide_default_value = true)]
        note: String,
        /// Remove the hostname, SSH host keys, machine ID and logs from a Linux image; hosts need virt-sysprep
        #[arg(long)]
        seal: bool,
    },
    /// Delete a template version, by default the newest; thin clones keep the base images that they need
    #[command(after_help = "Example:\n  quorate template delete debian-13@1")]
    Delete { template: String },
}

pub(crate) async fn run(context: &Context, command: TemplateCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        TemplateCommand::Show { name } => listed::show::<TemplateView>(context, &name).await,
        TemplateCommand::List => owners::list(context, &client.call(routes::templates_list()).await?).await,
        TemplateCommand::Create { from: source, note, seal } => {
            let body = TemplateCreate {
                from: source.clone_source(),
                name: source.name,
                note,
                storage: source.storage,
                seal,
                keep_tpm: source.keep_tpm,
            };
            let message =
                format!("template {0} created; use it with `quorate vm create NAME --template {0}`", body.name);
            let response = client.call(routes::templates_create(&body)).await?;
            if !source.keep_tpm {
                tpm::warn_of_keys(context, &source.vm, response.seq).await;
            }
            wait_and_report(context, &response, &message).await
        }
        TemplateCommand::Delete { template } => print_success(
            context,
            &client.call(routes::templates_remove(&template)).await?,
            &deletion_message(&template),
        ),
    }
}

/// A name without a version selects only the newest version.
fn deletion_message(template: &str) -> String {
    match template.contains('@') || template.parse::<statemachine::ids::TemplateId>().is_ok() {
        true => format!("template {template} deleted"),
        false => format!("the newest version of template {template} is deleted"),
    }
}

/// Without a cluster, hostd chooses one.
pub(crate) fn clone_request(cluster: Option<&str>, body: &VmClone) -> Request<WriteResponse> {
    match cluster {
        Some(cluster) => routes::clusters_clones_clone_into(cluster, body),
        None => routes::clones_clone(body),
    }
}

pub(crate) async fn clone(context: &Context, args: DuplicateArgs, cluster: Option<&str>) -> Result<(), Failure> {
    let body = VmClone {
        from: args.clone_source(),
        name: args.name,
        full: true,
        storage: args.storage,
        spec: VmSpecBody::default(),
        keep_tpm: args.keep_tpm,
        id: None,
    };
    let response = context.client.call(clone_request(cluster, &body)).await?;
    if !args.keep_tpm {
        tpm::warn_of_keys(context, &body.name, response.seq).await;
    }
    wait_and_report(context, &response, &format!("VM {} created", body.name)).await
}

impl Tabular for List<TemplateView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "VERSION", "READY", "VCPUS", "MEMORY", "DISKS", "NOTE"], &self.items, |it| {
            let (version, ready) = (it.version.to_string(), yes_no(it.ready).to_owned());
            vec![
                it.name.clone(),
                version,
                ready,
                it.vcpus.to_string(),
                format_mib(it.memory_mib),
                comma_list(&it.disks),
                it.note.clone(),
            ]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deletion_of_a_name_reports_only_its_newest_version() {
        assert_eq!(deletion_message("debian"), "the newest version of template debian is deleted");
        assert_eq!(deletion_message("debian@1"), "template debian@1 deleted");
    }
}
