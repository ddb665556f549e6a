//! Operations that search an LDAP directory: its filters, the group of a grant, and the test of a user.

use hostd_api::Problem;
use hostd_api::people::DirectoryUserReport;
use hostd_api::problem::Code;
use hostd_api::write::WriteAnswer;
use statemachine::Rejection;
use statemachine::command::Command;
use statemachine::state::{Account, LdapFilters};

use super::{Requester, Writer};
use crate::auth::Right;
use crate::people::{self, GroupLookup};

/// Replaces both filters. Removing them needs no server, so that it works during an outage.
pub async fn set_filters(writer: &Writer, name: String, filters: LdapFilters) -> Result<WriteAnswer, Problem> {
    let member = &writer.host.member;
    let command = Command::DirectoryFiltersSet { name: name.clone(), filters: filters.clone() };
    if filters != LdapFilters::default() {
        // The dry run checks the permission and the size before any server is contacted.
        member.rehearse(writer.actor(), command.clone()).await?;
        people::try_filters(member, &name, filters).await?;
    }
    writer.write(command).await
}

/// For site admins only, because it reads the directory with the rights of the search account.
pub async fn test_user(requester: &Requester, name: &str, user: &str) -> Result<DirectoryUserReport, Problem> {
    requester.caller.require(Right::Administer)?;
    people::test_user(&requester.host.member, name, user.trim()).await
}

/// The stored name of the group whose role is set. The first grant to an LDAP group checks that the group exists.
/// An outage of the directory does not prevent a grant.
pub(super) async fn role_group(writer: &Writer, typed: &str, is_grant: bool) -> Result<Account, Problem> {
    let member = &writer.host.member;
    let fold = member.read_linearizable().await?;
    let invalid = |why: String| Problem::from(&Rejection::Invalid { field: "group name".to_owned(), why });
    let group = fold.state.resolve_group(typed).map_err(invalid)?;
    let directory = group.directory().to_owned();
    if !is_grant || !fold.state.is_ldap(&directory) || fold.state.group_has_role(&group) {
        return Ok(group);
    }
    let name = typed.trim().rsplit_once('@').map_or(typed, |(name, _)| name);
    match people::find_group(member, &directory, name).await {
        Ok(GroupLookup::Found(found)) => fold.state.resolve_group(&format!("{found}@{directory}")).map_err(invalid),
        Ok(GroupLookup::Rejected(why)) => {
            let problem = Problem::new(Code::NotFound, format!("cannot grant a role to group {group}: {why}"));
            Err(problem.action(format!("`quorate directory test USER@{directory}` shows the groups of a user")))
        }
        Err(problem) => {
            tracing::warn!(%group, why = problem.detail, "cannot look up an LDAP group; its role is granted unchecked");
            Ok(group)
        }
    }
}
