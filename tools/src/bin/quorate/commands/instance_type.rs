//! `quorate instance-type ...`, and the option `--instance-type` of a VM.

use hostd_api::instance_type::{InstanceTypeBody, InstanceTypeView};
use hostd_api::read::List;
use statemachine::names;
use statemachine::state::InstanceType;

use super::Context;
use super::job::confirm;
use crate::args::{InstanceTypeArgs, InstanceTypeCommand, MachineArgs};
use crate::exit::Failure;
use crate::output;

async fn list(context: &Context) -> Result<List<InstanceTypeView>, Failure> {
    Ok(context.client.get(&["v1", "instance-types"], &()).await?)
}

/// Fills in the sizes that the options do not give. A built-in type needs no request.
pub(crate) async fn apply(context: &Context, machine: &mut MachineArgs) -> Result<(), Failure> {
    let Some(typed) = machine.instance_type.take() else { return Ok(()) };
    let name = names::normal(&typed.to_lowercase());
    let size = match InstanceType::built_in().find(|(built_in, _)| *built_in == name) {
        Some((_, it)) => Some((it.vcpus, it.memory_mib)),
        None => list(context).await?.items.iter().find(|it| it.name == name).map(|it| (it.vcpus, it.memory_mib)),
    };
    let missing =
        || Failure::NotFound(format!("instance type {typed} does not exist; see `quorate instance-type list`"));
    let (vcpus, memory_mib) = size.ok_or_else(missing)?;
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
        InstanceTypeCommand::Show { name } => super::listed::show::<InstanceTypeView>(context, &name).await,
        InstanceTypeCommand::List => output::show(context.format, &list(context).await?),
        InstanceTypeCommand::Create(args) => {
            let response = client.post(&["v1", "instance-types", &args.name], &body(&args)).await?;
            confirm(context, &response, &format!("instance type {} created", args.name))
        }
        InstanceTypeCommand::Set(args) => {
            let response = client.patch(&["v1", "instance-types", &args.name], &body(&args)).await?;
            confirm(context, &response, &format!("instance type {} updated", args.name))
        }
        InstanceTypeCommand::Delete { name } => {
            let response = client.delete(&["v1", "instance-types", &name]).await?;
            confirm(context, &response, &format!("instance type {name} deleted"))
        }
    }
}
