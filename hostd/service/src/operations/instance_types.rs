//! Instance types. Every user may list them.

use hostd_api::Problem;
use hostd_api::instance_type::{InstanceTypeBody, InstanceTypeView};
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::InventoryCommand;

use super::{FilteredReader, Writer};

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<InstanceTypeView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: InstanceTypeView::all(&fold.state) })
}

pub async fn set(
    writer: &Writer,
    name: String,
    is_new: bool,
    body: InstanceTypeBody,
) -> Result<WriteResponse, Problem> {
    let InstanceTypeBody { description, vcpus, memory_mib } = body;
    writer.write(InventoryCommand::InstanceTypeSet { name, is_new, description, vcpus, memory_mib }.into()).await
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(InventoryCommand::InstanceTypeRemove { name }.into()).await
}
