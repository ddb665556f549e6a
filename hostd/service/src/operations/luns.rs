//! Direct LUNs.

use hostd_api::Problem;
use hostd_api::SecretText;
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{LunCreate, LunPatch, LunView};
use hostd_api::write::WriteResponse;
use statemachine::command::{LunChange, LunCommand};
use statemachine::rejection::EntityKind;
use statemachine::state::{Scope, Sealed};
use statemachine::storage::{DiskId, RegisteredLun};
use statemachine::{Rejection, State, names, reasons};

use super::{FilteredReader, Writer};
use crate::power::secrets;

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<LunView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: with_sizes(visible_luns(reader, &fold.state)).await? })
}

pub async fn show(reader: &FilteredReader, lun: &str, query: &ReadQuery) -> Result<Item<LunView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let lun_view = find(visible_luns(reader, &fold.state), lun).map_err(|rejection| Problem::from(&rejection))?;
    Ok(Item { applied_seq: fold.head.seq, item: with_sizes(vec![lun_view]).await?.remove(0) })
}

/// A caller without a role on the site sees only the LUNs of its VMs, and not how hosts reach them.
fn visible_luns(reader: &FilteredReader, state: &State) -> Vec<LunView> {
    let roles = reader.caller.scoped_roles(state).filter(|roles| roles.role_on(state, Scope::Site).is_none());
    let Some(roles) = roles else { return LunView::all(state, |_| true) };
    let luns = LunView::all(state, |vm| roles.role_on(state, Scope::Vm(vm)).is_some());
    luns.into_iter().filter(|lun| !lun.vms.is_empty()).map(|lun| LunView { iscsi: None, ..lun }).collect()
}

async fn with_sizes(mut luns: Vec<LunView>) -> Result<Vec<LunView>, Problem> {
    let read = move || {
        let sizes = storage::direct_lun::sizes(&luns.iter().map(|lun| lun.wwid.as_str()).collect::<Vec<_>>());
        luns.iter_mut().zip(sizes).for_each(|(lun, bytes)| lun.bytes = bytes);
        luns
    };
    tokio::task::spawn_blocking(read).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))
}

/// An ID or a WWID precedes a name, so that no name can redirect the requests for another LUN.
fn find(mut luns: Vec<LunView>, key: &str) -> Result<LunView, Rejection> {
    let (id, name) = (key.parse::<DiskId>().ok(), names::to_nfc(key));
    let index = luns.iter().position(|lun| Some(lun.id) == id || lun.wwid.eq_ignore_ascii_case(key));
    match index.or_else(|| luns.iter().position(|lun| lun.name == name)) {
        Some(index) => Ok(luns.swap_remove(index)),
        None => Err(Rejection::NotFound { noun: EntityKind::Lun, name: key.to_owned() }),
    }
}

async fn registered_id(writer: &Writer, key: &str) -> Result<DiskId, Problem> {
    writer.require_site_admin()?;
    let lun = writer.resolve(|state| find(LunView::all(state, |_| true), key)).await?;
    lun.is_registered
        .then_some(lun.id)
        .ok_or_else(|| Problem::new(Code::NotFound, reasons::lun_unregistered(&lun.wwid)))
}

async fn encrypt(writer: &Writer, lun: DiskId, password: Option<SecretText>) -> Result<Option<Sealed>, Problem> {
    let Some(password) = password else { return Ok(None) };
    let member = &writer.host.member;
    secrets::encrypt_named(member, secrets::LUN, &lun.to_string(), password.expose().to_owned()).await.map(Some)
}

pub async fn create(writer: &Writer, body: LunCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let LunCreate { id, name, description, wwid, iscsi, password } = body;
    let lun = id.unwrap_or_else(|| RegisteredLun::default_id(&wwid));
    let definition = RegisteredLun { name, description, wwid, iscsi, secret: encrypt(writer, lun, password).await? };
    let response = writer.write(LunCommand::Create { lun, definition }.into()).await?;
    Ok(WriteResponse { id: Some(lun.to_string()), ..response })
}

pub async fn change(writer: &Writer, key: &str, patch: LunPatch) -> Result<WriteResponse, Problem> {
    let LunPatch { name, description, iscsi, remove_iscsi, password } = patch;
    let lun = registered_id(writer, key).await?;
    let change = LunChange { name, description, iscsi, remove_iscsi, secret: encrypt(writer, lun, password).await? };
    writer.write(LunCommand::Change { lun, change }.into()).await
}

pub async fn remove(writer: &Writer, key: &str) -> Result<WriteResponse, Problem> {
    writer.write(LunCommand::Delete { lun: registered_id(writer, key).await? }.into()).await
}
