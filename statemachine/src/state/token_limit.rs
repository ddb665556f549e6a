//! A token never exceeds the current roles of the users behind it (docs/design/access.md).
//!
//! The limit is derived from the state at each use. So it follows every way in which a role can end, and it applies to
//! the tokens that earlier releases stored.

use std::collections::BTreeSet;

use super::{Account, Permission, Roles, Scope, SignedInBy, State, TokenPurpose, UserRole};
use crate::ids::TokenId;

/// The feature level from which every host limits a token to the roles of its issuers.
pub const TOKEN_LIMIT_LEVEL: u32 = 14;

impl TokenPurpose {
    /// The role on the site that the purpose stands for. A join token counts as `admin`, because root on the host that
    /// joins administers the site.
    fn site_role(self) -> Option<UserRole> {
        match self {
            TokenPurpose::Admin | TokenPurpose::Join => Some(UserRole::Admin),
            TokenPurpose::Operator => Some(UserRole::Operator),
            TokenPurpose::Viewer => Some(UserRole::Viewer),
            TokenPurpose::User => None,
        }
    }
}

impl State {
    /// The token that a session signed in with, or else `token` itself.
    fn credential_of(&self, token: TokenId) -> TokenId {
        match self.sessions.get(&token).map(|session| session.by) {
            Some(SignedInBy::Token(parent)) => parent,
            _ => token,
        }
    }

    pub(crate) fn creator_of(&self, token: TokenId) -> Option<&Account> {
        self.token_creators.get(&self.credential_of(token))
    }

    /// The creator of `token`, and the users who issued the tokens with which it was created. Any of them may know its
    /// secret.
    pub fn issuers_of(&self, token: TokenId) -> impl Iterator<Item = &Account> {
        let indirect_issuers = self.token_issuers.get(&self.credential_of(token));
        self.creator_of(token).into_iter().chain(indirect_issuers.into_iter().flatten())
    }

    /// The purpose with which `token` acts now. `None` if it is unknown, or if its issuers' roles leave it no rights.
    pub fn effective_purpose(&self, token: TokenId) -> Option<TokenPurpose> {
        let purpose = self.tokens.get(&token)?.purpose;
        // The limit of a user's token is in `roles_for`.
        let Some(granted_role) = purpose.site_role() else { return Some(purpose) };
        let role =
            self.issuers_of(token).try_fold(granted_role, |role, issuer| Some(role.min(self.site_role_of(issuer)?)))?;
        match purpose {
            TokenPurpose::Join => (role == granted_role).then_some(purpose),
            _ => Some(role.into()),
        }
    }

    /// The issuers who lack rights that `token` would otherwise have.
    pub fn limiting_issuers(&self, token: TokenId) -> BTreeSet<&Account> {
        let granted_role = self.tokens.get(&token).and_then(|it| it.purpose.site_role());
        let is_limiting = |issuer: &&Account| match self.token_users.get(&token) {
            Some(user) => !self.has_rights_of(issuer, user),
            None => self.site_role_of(issuer) < granted_role,
        };
        self.issuers_of(token).filter(is_limiting).collect()
    }

    /// The roles of the user who owns this token, as far as its issuers have them too. Empty for tokens without a user.
    pub fn roles_of(&self, token: TokenId) -> Roles {
        self.roles_for(token, &[])
    }

    /// [`State::roles_of`] for a request that each of `permissions` allows.
    pub fn roles_for(&self, token: TokenId, permissions: &[Permission]) -> Roles {
        let Some(user) = self.token_users.get(&token) else { return Roles::default() };
        let other_issuers = self.issuers_of(token).filter(|issuer| *issuer != user);
        other_issuers.fold(self.account_roles(user, permissions), |roles, issuer| {
            roles.limited_to(self, &self.account_roles(issuer, permissions))
        })
    }

    /// Whether the user of `token` has the role `needed` on `scope`, which the token lacks because of its issuers.
    pub fn is_limited_by_issuers(
        &self,
        token: TokenId,
        permissions: &[Permission],
        scope: Scope,
        needed: UserRole,
    ) -> bool {
        let has_role = |roles: Roles| roles.role_on(self, scope) >= Some(needed);
        self.token_users.get(&token).is_some_and(|user| has_role(self.account_roles(user, permissions)))
            && !has_role(self.roles_for(token, permissions))
    }

    fn account_roles(&self, name: &Account, permissions: &[Permission]) -> Roles {
        let roles = self.users.get(name).map(|user| Roles::for_permissions(self, name, user, permissions));
        roles.unwrap_or_default()
    }

    fn site_role_of(&self, name: &Account) -> Option<UserRole> {
        self.account_roles(name, &[]).role_on(self, Scope::Site)
    }

    fn has_rights_of(&self, issuer: &Account, user: &Account) -> bool {
        let includes = |permissions: &[Permission]| {
            self.account_roles(issuer, permissions).includes(self, &self.account_roles(user, permissions))
        };
        issuer == user
            || self.site_role_of(issuer) == Some(UserRole::Admin)
            || includes(&[]) && Permission::ALL.iter().all(|(permission, ..)| includes(&[*permission]))
    }
}
