//! Grants and lists the roles on storage domains and templates.

use hostd_api::Problem;
use hostd_api::read::{List, ReadQuery};
use hostd_api::storage::{StorageRoleView, find};
use hostd_api::users::{RoleBody, RoleResponse};
use statemachine::command::Command;
use statemachine::rejection::EntityKind;
use statemachine::state::{Scope, TemplateKey};
use statemachine::{Rejection, State, names};

use super::users::resolve_principal;
use super::{Reader, Writer};

/// The object of a role, as the request names it.
#[derive(Debug, Clone, Copy)]
pub enum RoleObject<'a> {
    Domain(&'a str),
    Template(&'a str),
}

impl RoleObject<'_> {
    pub(super) fn scope(self, state: &State) -> Result<Scope, Rejection> {
        match self {
            RoleObject::Domain(name) => find::domain(state, name).map(Scope::Domain),
            // `NAME@VERSION` and ids name one version. Accepting them would grant more than the request specifies.
            RoleObject::Template(text) if text.contains('@') => Err(Rejection::Invalid {
                field: "template".to_owned(),
                why: "a role applies to all versions of a template; give its name without `@VERSION`".to_owned(),
            }),
            RoleObject::Template(text) => {
                let name = names::to_nfc(text);
                match state.versions_of(&name).is_empty() {
                    true => Err(find::not_found(EntityKind::Template, text)),
                    false => Ok(Scope::Template(TemplateKey::from_name(&name))),
                }
            }
        }
    }
}

/// The roles on `object`, or on all storage domains, templates and pools.
pub async fn list(
    reader: &Reader,
    object: Option<RoleObject<'_>>,
    query: &ReadQuery,
) -> Result<List<StorageRoleView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let scope_filter = object.map(|object| object.scope(&fold.state)).transpose()?;
    Ok(List { applied_seq: fold.head.seq, items: StorageRoleView::all(&fold.state, scope_filter) })
}

pub async fn set(writer: &Writer, object: RoleObject<'_>, body: RoleBody) -> Result<RoleResponse, Problem> {
    let (principal, warning) =
        resolve_principal(writer, body.user.as_deref(), body.group.as_deref(), body.role.is_some()).await?;
    let scope = writer.resolve(|state| object.scope(state)).await?;
    let write = writer.write(Command::RoleSet { principal, scope, role: body.role }).await?;
    Ok(RoleResponse { write, warning })
}
