//! Security groups, the policies of NICs, and the explanation of a connection.

use hostd_api::Problem;
use hostd_api::network::{
    ExplainQuery, NicPatch, SecurityGroupCreate, SecurityGroupDetails, SecurityGroupPatch, SecurityGroupView,
};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::TrafficCommand;
use statemachine::network::{Rule, TrafficExplanation};

use super::{FilteredReader, Reader, Writer, networks};

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<SecurityGroupView>, Problem> {
    networks::list_for_vm_admins(reader, query, SecurityGroupView::all, |_, roles, _| roles.administers_a_network())
        .await
}

pub async fn show(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<SecurityGroupDetails>, Problem> {
    reader.item(query, |state| Ok(SecurityGroupDetails::of(state, name)?)).await
}

pub async fn create(writer: &Writer, body: SecurityGroupCreate) -> Result<WriteResponse, Problem> {
    let rules = body.rules.unwrap_or_else(|| vec![Rule::ALL_OUTBOUND]);
    writer.write(TrafficCommand::GroupCreate { name: body.name, rules }.into()).await
}

pub async fn change(writer: &Writer, name: String, patch: SecurityGroupPatch) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::GroupChange { name, allow: patch.allow, revoke: patch.revoke }.into()).await
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::GroupRemove { name }.into()).await
}

pub async fn change_nic(writer: &Writer, vm: &str, nic: String, patch: NicPatch) -> Result<WriteResponse, Problem> {
    let vm = writer.vm(vm).await?;
    writer.write(TrafficCommand::NicChange { vm, nic, change: patch.into() }.into()).await
}

pub async fn explain(reader: &Reader, query: &ExplainQuery) -> Result<Item<TrafficExplanation>, Problem> {
    reader.item(&ReadQuery::default(), |state| Ok(query.explain(state)?)).await
}
