//! `/v1/users`, `/v1/roles`, `/v1/pools/{pool}/roles`, `/v1/directories`.

use axum::Json;

use super::route::routes;
use crate::operations::directories::{set_filters, test_user};
use crate::operations::{tokens, users};

routes! {
    tag: "people";

    /// Local users, and those of directories who have signed in.
    [Read] {
        response_note: "A user who was renamed in their directory also has `renamed_to`, their current name there. A \
            user with two-factor authentication also has `has_totp`.",
    }
    users(reader, query: Query) -> Untyped
        => Json(users::users(&reader, &query).await?);

    /// Creates a user. Fails with 409 if the user exists.
    [Administer]
    users_add(writer, user: Path("`alice`, or `alice@DIRECTORY`"), body: SecretBody(&user))
        => users::add_user(&writer, &user, body).await?;

    /// Creates a user, or changes the given fields.
    [Administer]
    users_set(writer, user: Path("`alice`, or `alice@DIRECTORY`"), body: SecretBody(&user))
        => users::set_user(&writer, &user, body).await?;

    /// Deletes a user, with their roles and tokens.
    [Administer]
    users_remove(writer, user: Path(""))
        => users::remove_user(&writer, &user).await?;

    /// Creates an API token that acts as the user. Its text is returned only in this response.
    [Administer]
    users_tokens_create(writer, user: Path(""), body: Body)
        => tokens::create_for_user(&writer, users::parse_user(&user)?, body).await?;

    /// The roles on the site, on clusters and on VMs. Those on pools, storage domains and templates are at \
    /// `/v1/storage-roles`.
    [Read]
    roles(reader, query: Query)
        => users::roles(&reader, query).await?;

    /// Grants, replaces or revokes a role on the site, a cluster or a VM.
    [Administer]
    roles_set(writer, body: Body) -> Untyped
        => Json(users::set_role(&writer, body).await?);

    /// The roles on a pool.
    [Read] { path_first: true }
    pools_roles_list(reader, pool: Path("Its name"), query: Query)
        => users::pool_roles(&reader, &pool, &query).await?;

    /// Grants, replaces or revokes the role of a user or a group on a pool.
    [Administer]
    pools_roles_set(writer, pool: Path("Its name"), body: Body) -> Untyped
        => Json(users::set_pool_role(&writer, &pool, body).await?);

    /// Lists the LDAP directories and OpenID Connect providers, without their secrets.
    [Read] {
        response_note: "A directory can also have `filters` (LDAP) or `case_insensitive_groups` (OpenID Connect).",
    }
    directories(reader, query: Query) -> Untyped
        => Json(users::directories(&reader, &query).await?);

    /// Creates or replaces a directory. It is tested first, and rejected if the test fails.
    [Administer]
    directories_set(writer, name: Path(""), body: SecretBody(&name))
        => users::set_directory(&writer, name, body).await?;

    /// Deletes a directory, its users, and the roles of its users and groups.
    [Administer]
    directories_remove(writer, name: Path(""))
        => users::remove_directory(&writer, name).await?;

    /// Replaces both filters of an LDAP directory. Each must match at least one entry.
    [Administer]
    directories_filters_set(writer, name: Path(""), body: Body)
        => set_filters(&writer, name, body).await?;

    /// Looks up a user and their groups in an LDAP directory, without their password. It needs the role admin on the \
    /// site.
    [CheckedByOperation] { path_first: true }
    directories_users_test(requester, name: Path(""), user: Path("As typed at sign-in"))
        => test_user(&requester, &name, &user).await?;
}
