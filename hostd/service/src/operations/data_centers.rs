//! Data centers, and moving storage domains between them.

use hostd_api::data_center::DataCenterView;
use hostd_api::read::{List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::InventoryCommand;
use statemachine::state::Scope;

use super::{FilteredReader, Writer};

/// A user without a role on the site sees the data centers that they have a role on.
pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<DataCenterView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let mut items = DataCenterView::all(&fold.state);
    if let Some(roles) = reader.caller.scoped_roles(&fold.state) {
        items.retain(|view| roles.role_on(&fold.state, Scope::DataCenter(view.id)).is_some());
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn create(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(InventoryCommand::DataCenterCreate { name }.into()).await
}

pub async fn rename(writer: &Writer, current: &str, name: String) -> Result<WriteResponse, Problem> {
    let data_center = writer.resolve(|state| find::data_center(state, current)).await?;
    writer.write(InventoryCommand::DataCenterRename { data_center, name }.into()).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let data_center = writer.resolve(|state| find::data_center(state, name)).await?;
    writer.write(InventoryCommand::DataCenterRemove { data_center }.into()).await
}

pub async fn move_domain(writer: &Writer, domain: &str, target: &str) -> Result<WriteResponse, Problem> {
    let (domain, data_center) =
        (writer.resolve_domain(domain).await?, writer.resolve(|state| find::data_center(state, target)).await?);
    writer.write(InventoryCommand::DomainDataCenterSet { domain, data_center }.into()).await
}
