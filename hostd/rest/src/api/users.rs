//! `/v1/users`, `/v1/roles`, `/v1/pools/{pool}/roles`, `/v1/directories`.

use axum::Json;
use hostd_api::read::ReadQuery;
use hostd_api::token::TokenCreated;
use hostd_api::users::DirectoryUserReport;
use hostd_api::users::{
    DirectoryBody, DirectoryView, PoolRoleView, RoleBinding, RoleBody, RolesQuery, UserPatch, UserTokenCreate, UserView,
};
use hostd_api::write::WriteResponse;
use statemachine::state::LdapFilters;

use super::route::routes;
use crate::operations::directories::{set_filters, test_user};
use crate::operations::{tokens, users};

routes! {
    tag: "people";

    /// Local users, and those of directories who have signed in.
    GET "/v1/users" [Read] {
        response_note: "A user who was renamed in their directory also has `renamed_to`, their current name there. A \
            user with two-factor authentication also has `has_totp`.",
    }
    users(reader, query: Query<ReadQuery>) -> DocumentedAs(List<UserView>)
        => Json(users::users(&reader, &query).await?);

    /// Creates a user. Fails with 409 if the user exists.
    POST "/v1/users/{user}" [Administer]
    add(writer, user: Path("`alice`, or `alice@DIRECTORY`"), body: SecretBody<UserPatch>(&user)) -> WriteResponse
        => users::add_user(&writer, &user, body).await?;

    /// Creates a user, or changes the given fields.
    PATCH "/v1/users/{user}" [Administer]
    set(writer, user: Path("`alice`, or `alice@DIRECTORY`"), body: SecretBody<UserPatch>(&user)) -> WriteResponse
        => users::set_user(&writer, &user, body).await?;

    /// Deletes a user, with their roles and tokens.
    DELETE "/v1/users/{user}" [Administer]
    remove(writer, user: Path("")) -> WriteResponse
        => users::remove_user(&writer, &user).await?;

    /// Creates an API token that acts as the user. Its text is returned only in this response.
    POST "/v1/users/{user}/tokens" [Administer]
    create(writer, user: Path(""), body: Body<UserTokenCreate>) -> TokenCreated
        => tokens::create_for(&writer, users::user(&user)?, body).await?;

    /// The roles on the site, on clusters and on VMs. Those on pools, storage domains and templates are at \
    /// `/v1/storage-roles`.
    GET "/v1/roles" [Read]
    roles(reader, query: Query<RolesQuery>) -> List<RoleBinding>
        => users::roles(&reader, query).await?;

    /// Grants, replaces or revokes a role on the site, a cluster or a VM.
    PUT "/v1/roles" [Administer]
    set(writer, body: Body<RoleBinding>) -> DocumentedAs(WriteResponse)
        => Json(users::set_role(&writer, body).await?);

    /// The roles on a pool.
    GET "/v1/pools/{pool}/roles" [Read] { path_first: true }
    list(reader, pool: Path("Its name"), query: Query<ReadQuery>) -> List<PoolRoleView>
        => users::pool_roles(&reader, &pool, &query).await?;

    /// Grants, replaces or revokes the role of a user or a group on a pool.
    PUT "/v1/pools/{pool}/roles" [Administer]
    set(writer, pool: Path("Its name"), body: Body<RoleBody>) -> DocumentedAs(WriteResponse)
        => Json(users::set_pool_role(&writer, &pool, body).await?);

    /// Lists the LDAP directories and OpenID Connect providers, without their secrets.
    GET "/v1/directories" [Read] {
        response_note: "A directory can also have `filters` (LDAP) or `case_insensitive_groups` (OpenID Connect).",
    }
    directories(reader, query: Query<ReadQuery>) -> DocumentedAs(List<DirectoryView>)
        => Json(users::directories(&reader, &query).await?);

    /// Creates or replaces a directory. It is tested first, and rejected if the test fails.
    PUT "/v1/directories/{name}" [Administer]
    set(writer, name: Path(""), body: SecretBody<DirectoryBody>(&name)) -> WriteResponse
        => users::set_directory(&writer, name, body).await?;

    /// Deletes a directory, its users, and the roles of its users and groups.
    DELETE "/v1/directories/{name}" [Administer]
    remove(writer, name: Path("")) -> WriteResponse
        => users::remove_directory(&writer, name).await?;

    /// Replaces both filters of an LDAP directory. Each must match at least one entry.
    PUT "/v1/directories/{name}/filters" [Administer]
    set(writer, name: Path(""), body: Body<LdapFilters>) -> WriteResponse
        => set_filters(&writer, name, body).await?;

    /// Looks up a user and their groups in an LDAP directory, without their password. It needs the role admin on the \
    /// site.
    GET "/v1/directories/{name}/users/{user}" [CheckedByOperation] { path_first: true }
    test(requester, name: Path(""), user: Path("As typed at sign-in")) -> DirectoryUserReport
        => test_user(&requester, &name, &user).await?;
}
