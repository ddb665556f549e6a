//! Users, their groups, and the roles that both have on the site and its objects (ADR 0029).
//!
//! A group is only a name that users carry and that roles are granted to. `decide/commands.rs` defines what each role
//! allows.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{Permission, Sealed, State, TokenPurpose};
use crate::collect::CollectMap;
use crate::digest::KeyPrefix;
use crate::ids::{ClusterId, DataCenterId, DomainId, VmId};
use crate::names;
use crate::project::{OwnedObject, Project, ProjectId};
use crate::reasons;

/// The name of a user or a group with that of its directory: `alice@corp`. It is in lower case, except for the groups
/// of OpenID Connect providers ([`State::resolve_group`]).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct Account(String);

impl KeyPrefix for Account {
    fn key_prefix(&self) -> u128 {
        self.0.key_prefix()
    }
}

impl Account {
    /// The directory name of local users and groups, which the site stores itself.
    pub const LOCAL: &str = "local";
    /// The most characters before the directory name.
    const MAX: usize = 128;

    /// A name with more than [`Self::MAX`] letters, such as a DN, may have this many bytes in a directory.
    const MAX_DIRECTORY_BYTES: usize = 256;
    /// No comma, because commas separate the terms of event filters.
    const USER_PUNCTUATION: &str = "._-+@$'";
    /// Directories have groups like `Domain Admins` and `/ops/berlin`.
    const GROUP_PUNCTUATION: &str = "._-+@$' /:&(),=#";
    /// Also allowed in the names that a directory assigns: `John Smith`, `Ops!`, `ann_example.com#EXT#`.
    const DIRECTORY_PUNCTUATION: &str = " !\"#%&()*/:;<=>?[\\]^`{|}~\u{2013}\u{2014}\u{2019}\u{b7}\u{30fb}";

    /// Parses a user's name. Without a directory it is local.
    pub fn user(input: &str) -> Result<Account, String> {
        let user = Account::parse(&names::to_nfc(&input.to_lowercase()), Account::USER_PUNCTUATION)?;
        match user.name().ends_with(' ') {
            true => Err(reasons::TRAILING_SPACE.to_owned()),
            false => Ok(user),
        }
    }

    /// Parses a group's name and converts it to lower case.
    pub fn group(input: &str) -> Result<Account, String> {
        Account::exact_group(&names::to_nfc(&input.to_lowercase()))
    }

    /// Parses a group's name and keeps its spelling.
    pub(crate) fn exact_group(input: &str) -> Result<Account, String> {
        Account::parse(input, Account::GROUP_PUNCTUATION)
    }

    fn parse(input: &str, punctuation: &str) -> Result<Account, String> {
        let input = input.trim();
        let (name, directory) = input.rsplit_once('@').unwrap_or((input, Account::LOCAL));
        let directory = directory.to_lowercase();
        Account::check_name(name, punctuation, directory != Account::LOCAL)?;
        names::check_device(&directory).map_err(|why| reasons::account_directory_invalid(&why))?;
        Ok(Account(format!("{name}@{directory}")))
    }

    fn check_name(name: &str, punctuation: &str, is_external_directory: bool) -> Result<(), String> {
        let extra = if is_external_directory { Account::DIRECTORY_PUNCTUATION } else { "" };
        let is_allowed = |character: char| {
            names::is_letter(character) || punctuation.contains(character) || extra.contains(character)
        };
        if let Some(character) = name.chars().find(|character| !is_allowed(*character)) {
            return Err(reasons::account_name_character(&format!("{character:?}"), &format!("{punctuation}{extra}")));
        }
        let max_bytes = if is_external_directory { Account::MAX_DIRECTORY_BYTES } else { 0 };
        if name.is_empty() || (name.chars().count() > Account::MAX && name.len() > max_bytes) {
            return Err(reasons::account_name_length(&Account::MAX.max(max_bytes)));
        }
        Ok(())
    }

    /// The name without its directory.
    pub fn name(&self) -> &str {
        self.0.rsplit_once('@').map_or("", |(name, _)| name)
    }

    /// The name as a shell argument. Messages suggest commands, and a directory's user may choose their own name.
    pub fn shell_quoted(&self) -> String {
        match self.0.chars().all(|character| names::is_letter(character) || "._-+@".contains(character)) {
            true => self.0.clone(),
            false => format!("'{}'", self.0.replace('\'', r"'\''")),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn directory(&self) -> &str {
        self.0.rsplit_once('@').map_or("", |(_, directory)| directory)
    }

    pub fn is_local(&self) -> bool {
        self.directory() == Account::LOCAL
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct User {
    pub full_name: String,
    /// The local groups that an administrator assigned, and the groups that the user's directory last reported.
    pub groups: BTreeSet<Account>,
    pub disabled: bool,
    /// The user's permanent id in the directory, stored at the first sign-in, so that a later holder of the name does
    /// not inherit the roles.
    pub subject: Option<String>,
    /// A local user's salted password hash. Like encrypted secrets, it is omitted from all responses.
    pub password: Option<Sealed>,
}

impl User {
    /// The feature level that a site needs to have users.
    pub const FEATURE_LEVEL: u32 = 10;
    /// The most users in a site.
    pub const MAX: usize = 20_000;
    /// The same limit as in Windows.
    pub const MAX_GROUPS: usize = 1024;
    /// Bytes of a full name, and of a subject.
    pub const MAX_TEXT: usize = 256;
}

/// The user or group that holds a role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Principal {
    User(Account),
    Group(Account),
}

impl KeyPrefix for Principal {}

impl Principal {
    pub fn account(&self) -> &Account {
        match self {
            Principal::User(account) | Principal::Group(account) => account,
        }
    }
}

/// The object of a role. A role on the site applies to all clusters, and one on a cluster to the VMs of its
/// built-in project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    Site,
    Cluster(ClusterId),
    Vm(VmId),
    /// Allows taking a VM of the pool, and gives no role on its other VMs. Level 12.
    Pool(PoolKey),
    /// A storage domain and the disks on it, but not their contents. Level 12.
    Domain(DomainId),
    /// All versions of a template. Level 12.
    Template(TemplateKey),
    /// All clusters of a data center, and for an admin its storage domains. Level 12.
    DataCenter(DataCenterId),
    /// Allows connecting the NICs of isolated clusters. Level 12.
    Network(NetworkKey),
    /// All objects of a project that is not built in. Level 13.
    Project(ProjectId),
}

impl KeyPrefix for Scope {}

/// Identifies a network in a [`Scope`]. Networks have no id and cannot be renamed, so this is a hash of the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct NetworkKey(pub Uuid);

impl NetworkKey {
    pub fn from_name(name: &str) -> NetworkKey {
        NetworkKey(hash_of_name(name))
    }
}

/// Identifies all versions of a template in a [`Scope`]. They share only their name, so this is a hash of the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct TemplateKey(pub Uuid);

impl TemplateKey {
    /// `name` is the template's name as it is stored.
    pub fn from_name(name: &str) -> TemplateKey {
        TemplateKey(hash_of_name(name))
    }
}

fn hash_of_name(name: &str) -> Uuid {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&blake3::hash(name.as_bytes()).as_bytes()[..16]);
    Uuid::from_bytes(bytes)
}

/// Identifies a pool in a [`Scope`], which is `Copy`. Pools have no id and cannot be renamed, so this is a hash of the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(transparent)]
pub struct PoolKey(pub Uuid);

impl PoolKey {
    /// The level of roles on pools, storage domains and templates, and of roles that end when a pool VM is returned.
    pub(crate) const FEATURE_LEVEL: u32 = 12;

    /// `name` is the pool's name as it is stored.
    pub fn from_name(name: &str) -> PoolKey {
        PoolKey(hash_of_name(name))
    }
}

impl Scope {
    pub(crate) fn feature_level(self) -> u32 {
        match self {
            Scope::Site | Scope::Cluster(_) | Scope::Vm(_) => User::FEATURE_LEVEL,
            Scope::Project(_) => Project::FEATURE_LEVEL,
            Scope::Pool(_) | Scope::Domain(_) | Scope::Template(_) | Scope::DataCenter(_) | Scope::Network(_) => {
                PoolKey::FEATURE_LEVEL
            }
        }
    }

    pub fn display_name(self) -> &'static str {
        match self {
            Scope::Site => reasons::SCOPE_SITE,
            Scope::Cluster(_) => reasons::SCOPE_CLUSTER,
            Scope::Vm(_) => reasons::SCOPE_VM,
            Scope::Pool(_) => reasons::SCOPE_POOL,
            Scope::Domain(_) => reasons::SCOPE_DOMAIN,
            Scope::Template(_) => reasons::SCOPE_TEMPLATE,
            Scope::DataCenter(_) => reasons::SCOPE_DATA_CENTER,
            Scope::Network(_) => reasons::SCOPE_NETWORK,
            Scope::Project(_) => reasons::SCOPE_PROJECT,
        }
    }
}

/// Each role includes the permissions of those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UserRole {
    Viewer,
    Operator,
    Admin,
}

impl fmt::Display for UserRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            UserRole::Viewer => "viewer",
            UserRole::Operator => "operator",
            UserRole::Admin => "admin",
        })
    }
}

/// The token purpose with the same permissions as the role, but site-wide.
impl From<UserRole> for TokenPurpose {
    fn from(role: UserRole) -> TokenPurpose {
        match role {
            UserRole::Viewer => TokenPurpose::Viewer,
            UserRole::Operator => TokenPurpose::Operator,
            UserRole::Admin => TokenPurpose::Admin,
        }
    }
}

/// All roles of one user, granted directly or through groups: the highest on each scope.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roles(BTreeMap<Scope, UserRole>);

impl Roles {
    /// A custom role counts as `viewer`.
    pub fn for_user(state: &State, name: &Account, user: &User) -> Roles {
        Roles::for_permissions(state, name, user, &[])
    }

    /// A custom role that has one of `permissions` counts as the built-in role of that permission.
    pub(super) fn for_permissions(state: &State, name: &Account, user: &User, permissions: &[Permission]) -> Roles {
        let groups = user.groups.iter().cloned().map(Principal::Group);
        let mut roles = BTreeMap::new();
        let mut add = |scope: Scope, role: UserRole| {
            let highest = roles.entry(scope).or_insert(role);
            *highest = (*highest).max(role);
        };
        for principal in groups.chain([Principal::User(name.clone())]) {
            let entries = state.roles.iter_from((principal.clone(), Scope::Site));
            for ((_, scope), role) in entries.take_while(|((holder, _), _)| *holder == principal) {
                add(*scope, *role);
            }
            for (scope, custom_role) in state.custom_grants_of(&principal) {
                let is_granted = |it: &&Permission| {
                    state.custom_roles.get(custom_role).is_some_and(|role| role.permissions.contains(it))
                };
                add(scope, permissions.iter().filter(is_granted).map(|it| it.role()).max().unwrap_or(UserRole::Viewer));
            }
        }
        Roles(roles)
    }

    /// The highest role on `scope`, including roles inherited from enclosing scopes.
    pub fn role_on(&self, state: &State, scope: Scope) -> Option<UserRole> {
        let data_center = |id: Option<DataCenterId>| id.map_or(Scope::Site, Scope::DataCenter);
        // Some objects inherit only `admin`: an operator of the site creates neither disks nor VMs.
        let (parent, lowest_inherited) = match scope {
            Scope::Site => return self.0.get(&scope).copied(),
            Scope::DataCenter(_) | Scope::Project(_) => (Scope::Site, UserRole::Viewer),
            Scope::Cluster(id) => (data_center(state.data_center_of(id)), UserRole::Viewer),
            Scope::Vm(vm) => (state.owner_scope(&OwnedObject::Vm(vm)), UserRole::Viewer),
            Scope::Pool(key) => (state.owner_scope(&OwnedObject::Pool(key)), UserRole::Viewer),
            Scope::Domain(id) => (data_center(state.domains.get(&id).map(|it| it.data_center)), UserRole::Admin),
            Scope::Template(key) => (state.owner_scope(&OwnedObject::Template(key)), UserRole::Admin),
            Scope::Network(key) => (state.owner_scope(&OwnedObject::Network(key)), UserRole::Admin),
        };
        self.0.get(&scope).copied().max(self.role_on(state, parent).filter(|role| *role >= lowest_inherited))
    }

    /// Whether these roles are at least those of `other` on every scope.
    pub(super) fn includes(&self, state: &State, other: &Roles) -> bool {
        other.0.iter().all(|(scope, role)| self.role_on(state, *scope) >= Some(*role))
    }

    /// The lower of both roles on every scope.
    pub(super) fn limited_to(self, state: &State, limit: &Roles) -> Roles {
        if limit.includes(state, &self) {
            return self;
        }
        // On any other scope, both inherit their role from one of these.
        let scopes = self.0.keys().chain(limit.0.keys());
        let lower_role = |scope: &Scope| Some((*scope, self.role_on(state, *scope).min(limit.role_on(state, *scope))?));
        Roles(scopes.filter_map(lower_role).collect_map())
    }

    /// Such a user may add the NICs of that network to security groups.
    pub fn administers_a_network(&self) -> bool {
        self.0.iter().any(|(scope, role)| matches!(scope, Scope::Network(_)) && *role == UserRole::Admin)
    }

    /// The user's own roles on projects that are not built in.
    pub fn memberships(&self) -> impl Iterator<Item = (ProjectId, UserRole)> + '_ {
        self.0.range(Scope::Project(ProjectId(0))..).filter_map(|(scope, role)| match scope {
            Scope::Project(id) => Some((*id, *role)),
            _ => None,
        })
    }

    /// Whether the user has a role of their own on an isolated project.
    pub fn is_tenant(&self, state: &State) -> bool {
        let mut clusters = self.0.range(Scope::Cluster(ClusterId(0))..=Scope::Cluster(ClusterId(u64::MAX)));
        clusters.any(|(scope, _)| matches!(scope, Scope::Cluster(id) if state.is_isolated(*id)))
            || self.memberships().next().is_some()
    }

    pub fn can_view_vm(&self, state: &State, vm: VmId) -> bool {
        self.role_on(state, Scope::Vm(vm)).is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl State {
    /// The cluster that hosts join, and that of pool VMs.
    pub(crate) fn default_cluster(&self) -> Option<ClusterId> {
        self.clusters.iter().next().map(|(id, _)| *id)
    }

    pub(crate) fn has_template(&self, key: TemplateKey) -> bool {
        self.templates.values().any(|template| TemplateKey::from_name(&template.name) == key)
    }

    pub fn pool_name(&self, key: PoolKey) -> Option<&str> {
        self.pools.iter().map(|(name, _)| name.as_str()).find(|name| PoolKey::from_name(name) == key)
    }

    /// The VM is in a stateless pool, so it passes from user to user.
    pub(crate) fn is_stateless(&self, vm: VmId) -> bool {
        let pool = self.pool_members.get(&vm).and_then(|member| self.pools.get(&member.pool));
        pool.is_some_and(|pool| pool.stateless)
    }

    /// The scopes and names of the principal's custom roles.
    pub(crate) fn custom_grants_of<'a>(
        &'a self,
        principal: &'a Principal,
    ) -> impl Iterator<Item = (Scope, &'a String)> {
        let entries = self.custom_grants.iter_from((principal.clone(), Scope::Site, String::new()));
        entries.take_while(move |((holder, ..), _)| holder == principal).map(|((_, scope, role), _)| (*scope, role))
    }

    /// Removes the built-in and custom role assignments that `keep` rejects.
    pub(crate) fn retain_roles(&mut self, keep: impl Fn(&Principal, Scope) -> bool) {
        self.roles.retain(|(principal, scope), _| keep(principal, *scope));
        self.custom_grants.retain(|(principal, scope, _), _| keep(principal, *scope));
    }

    pub fn network_name(&self, key: NetworkKey) -> Option<&str> {
        let names =
            self.networks.iter().map(|(name, _)| name).chain(self.physical_networks.iter().map(|(name, _)| name));
        names.map(String::as_str).find(|name| NetworkKey::from_name(name) == key)
    }
}
