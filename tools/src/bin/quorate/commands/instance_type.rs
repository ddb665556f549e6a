//! `quorate instance-type ...`, and the option `--instance-type` of a VM.

use clap::{Args, Subcommand};
use hostd_api::instance_type::{InstanceTypeBody, InstanceTypeView};
use hostd_api::read::List;
use hostd_api::routes;
use statemachine::names;
use statemachine::state::InstanceType;
use statemachine::storage::{MIB, format_size};

use super::Context;
use crate::args::parse_memory_mib;
use crate::commands::job::print_success;
use crate::commands::vm::args::machine::MachineArgs;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, or_dash};

#[derive(Debug, Subcommand)]
pub(crate) enum InstanceTypeCommand {
    /// List the built-in instance types and the site's own
    #[command(after_help = "Example:\n  quorate instance-type list")]
    List,
    /// Show an instance type
    #[command(after_help = "Example:\n  quorate instance-type show medium")]
    Show { name: String },
    /// Create an instance type
    #[command(after_help = "Example:\n  quorate instance-type create db --vcpus 8 --memory 64GiB")]
    #[command(mut_arg("vcpus", |arg| arg.required(true)), mut_arg("memory", |arg| arg.required(true)))]
    Create(InstanceTypeArgs),
    /// Change an instance type; existing VMs keep their size
    #[command(after_help = "Example:\n  quorate instance-type set db --memory 96GiB")]
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["vcpus", "memory", "description"]))]
    Set(InstanceTypeArgs),
    /// Delete an instance type; existing VMs keep their size
    #[command(after_help = "Example:\n  quorate instance-type delete db")]
    Delete { name: String },
}

#[derive(Debug, Args)]
pub(crate) struct InstanceTypeArgs {
    pub name: String,
    /// Number of virtual CPUs
    #[arg(long, value_name = "N")]
    pub vcpus: Option<u32>,
    /// Memory: 512MiB, 2GiB
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_mib)]
    pub memory: Option<u64>,
    /// One line of text; '' clears it
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
}

async fn list(context: &Context) -> Result<List<InstanceTypeView>, Failure> {
    Ok(context.client.call(routes::instance_types_list()).await?)
}

/// Fills in the sizes that the options do not give. A built-in type needs no request.
pub(crate) async fn apply_instance_type(context: &Context, machine: &mut MachineArgs) -> Result<(), Failure> {
    let Some(requested_name) = machine.instance_type.take() else { return Ok(()) };
    let name = names::to_nfc(&requested_name.to_lowercase());
    let size = match InstanceType::built_in().find(|(built_in, _)| *built_in == name) {
        Some((_, it)) => Some((it.vcpus, it.memory_mib)),
        None => list(context).await?.items.iter().find(|it| it.name == name).map(|it| (it.vcpus, it.memory_mib)),
    };
    let not_found = || {
        Failure::NotFound(format!("instance type {requested_name} does not exist; see `quorate instance-type list`"))
    };
    let (vcpus, memory_mib) = size.ok_or_else(not_found)?;
    machine.vcpus.get_or_insert(vcpus);
    machine.memory.get_or_insert(memory_mib);
    Ok(())
}

pub(crate) async fn run(context: &Context, command: InstanceTypeCommand) -> Result<(), Failure> {
    let client = &context.client;
    let body = |args: &InstanceTypeArgs| InstanceTypeBody {
        description: args.description.clone(),
        vcpus: args.vcpus,
        memory_mib: args.memory,
    };
    match command {
        InstanceTypeCommand::Show { name } => listed::show::<InstanceTypeView>(context, &name).await,
        InstanceTypeCommand::List => output::show(context.format, &list(context).await?),
        InstanceTypeCommand::Create(args) => {
            let response = client.call(routes::instance_types_create(&args.name, &body(&args))).await?;
            print_success(context, &response, &format!("instance type {} created", args.name))
        }
        InstanceTypeCommand::Set(args) => {
            let response = client.call(routes::instance_types_change(&args.name, &body(&args))).await?;
            print_success(context, &response, &format!("instance type {} updated", args.name))
        }
        InstanceTypeCommand::Delete { name } => {
            let response = client.call(routes::instance_types_remove(&name)).await?;
            print_success(context, &response, &format!("instance type {name} deleted"))
        }
    }
}

impl Tabular for List<InstanceTypeView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "VCPUS", "MEMORY", "DESCRIPTION"]);
        // The built-in types stay in order of size.
        let (built_in, mut custom): (Vec<_>, Vec<_>) = self.items.iter().partition(|it| it.built_in);
        custom.sort_by(|one, other| hostd_api::natural::cmp(&one.name, &other.name));
        for InstanceTypeView { name, description, vcpus, memory_mib, built_in } in built_in.into_iter().chain(custom) {
            let description = Some(if *built_in { "built in" } else { description }).filter(|text| !text.is_empty());
            table.row(vec![
                name.clone(),
                vcpus.to_string(),
                format_size(memory_mib.saturating_mul(MIB)),
                or_dash(description),
            ]);
        }
        table
    }
}
