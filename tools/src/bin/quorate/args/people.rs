//! `quorate user`, `role` and `directory`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use statemachine::state::UserRole;
use tools::duration::parse_duration;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List local users, and those of directories who have signed in
    #[command(after_help = "Example:\n  quorate user list")]
    List,
    /// Add a user; fail if the name is taken
    #[command(after_help = "Example:\n  quorate user add alice --password --full-name 'Alice Kim' --group ops")]
    Add(UserArgs),
    /// Add a user, or change one
    #[command(after_help = "Examples:
  quorate user set alice --password --full-name 'Alice Kim' --group ops
  quorate user set bob@corp --disable")]
    Set(UserArgs),
    /// Create an API token that acts as a user, and print its text, which is shown this once
    #[command(after_help = "Example:\n  quorate user token alice --ttl 30d > alice.token")]
    Token {
        user: String,
        /// How long it is valid: 90m, 3h, 30d
        #[arg(long, default_value = "30d", value_parser = parse_duration)]
        ttl: Duration,
        /// What it is for
        #[arg(long, default_value = "")]
        note: String,
    },
    /// Forget a user, with their roles and tokens
    #[command(after_help = "Example:\n  quorate user remove alice")]
    Remove { user: String },
}

#[derive(Debug, Args)]
pub struct UserArgs {
    /// NAME, or NAME@DIRECTORY
    pub user: String,
    /// As people call them
    #[arg(long, value_name = "TEXT")]
    pub full_name: Option<String>,
    /// All local groups that they are in; '' for none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub group: Option<Vec<String>>,
    /// Ask for a new password
    #[arg(long, conflicts_with = "password_file")]
    pub password: bool,
    /// Take it from the first line of a file; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Keep them out, and end their sessions and tokens
    #[arg(long, conflicts_with = "enable")]
    pub disable: bool,
    /// Let them in again
    #[arg(long)]
    pub enable: bool,
}

#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Who was given which role on what
    #[command(after_help = "Examples:\n  quorate role list\n  quorate role list --vm web1")]
    List {
        /// Only those that hold for this VM
        #[arg(long)]
        vm: Option<String>,
        /// The roles on this pool, which are not listed otherwise
        #[arg(long, conflicts_with = "vm")]
        pool: Option<String>,
        /// The roles on this storage domain, which are not listed otherwise
        #[arg(long, value_name = "DOMAIN", conflicts_with_all = ["vm", "pool"])]
        storage: Option<String>,
        /// The roles on this template, which are not listed otherwise
        #[arg(long, conflicts_with_all = ["vm", "pool", "storage"])]
        template: Option<String>,
    },
    /// Give a role on the site, a cluster, a VM, a pool, a storage domain or a template, in the place of the one that they had there
    #[command(after_help = "Examples:
  quorate role grant admin --group 'virt admins@corp'
  quorate role grant operator --user alice --vm web1")]
    Grant {
        #[arg(value_enum, ignore_case = true)]
        role: RoleName,
        #[command(flatten)]
        binding: BindingArgs,
    },
    /// Take a role away
    #[command(after_help = "Example:\n  quorate role revoke --user alice --vm web1")]
    Revoke(BindingArgs),
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum RoleName {
    /// Look
    Viewer,
    /// And start, stop and move VMs, use their consoles and screens
    Operator,
    /// And change things
    Admin,
}

impl From<RoleName> for UserRole {
    fn from(name: RoleName) -> UserRole {
        match name {
            RoleName::Viewer => UserRole::Viewer,
            RoleName::Operator => UserRole::Operator,
            RoleName::Admin => UserRole::Admin,
        }
    }
}

#[derive(Debug, Args)]
pub struct BindingArgs {
    /// Of this user: NAME, or NAME@DIRECTORY
    #[arg(long, value_name = "NAME", required_unless_present = "group", conflicts_with = "group")]
    pub user: Option<String>,
    /// Of all in this group: NAME, or NAME@DIRECTORY
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// On the VMs of this cluster, and not on the whole site
    #[arg(long, conflicts_with = "vm")]
    pub cluster: Option<String>,
    /// On this pool: an operator may take one of its VMs
    #[arg(long, conflicts_with_all = ["cluster", "vm"])]
    pub pool: Option<String>,
    /// On this storage domain and the disks on it
    #[arg(long, value_name = "DOMAIN", conflicts_with_all = ["cluster", "vm", "pool"])]
    pub storage: Option<String>,
    /// On all versions of this template: an operator may create VMs from it
    #[arg(long, conflicts_with_all = ["cluster", "vm", "pool", "storage"])]
    pub template: Option<String>,
    /// On this VM alone
    #[arg(long)]
    pub vm: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum DirectoryCommand {
    /// List them, without their secrets
    #[command(after_help = "Example:\n  quorate directory list")]
    List,
    /// Let the people of an LDAP server or of Active Directory sign in; it is tried first
    #[command(after_help = "Example:
  quorate directory set-ldap corp --url ldaps://dc1.example.com --base-dn dc=example,dc=com \\
      --bind-dn quorate@example.com --secret-file bind.password --ca-file corp-ca.pem")]
    SetLdap {
        #[command(flatten)]
        common: DirectoryArgs,
        /// ldaps://, or ldap:// with StartTLS; several are asked in their order
        #[arg(long, required = true, value_delimiter = ',')]
        url: Vec<String>,
        /// Users are looked for below it
        #[arg(long, value_name = "DN")]
        base_dn: String,
        /// Groups below this, if not below --base-dn
        #[arg(long, value_name = "DN")]
        group_base_dn: Option<String>,
        /// Who searches, where not everybody may
        #[arg(long, value_name = "DN", requires = "secret_file")]
        bind_dn: Option<String>,
        /// Has the name of a user [default: uid; sAMAccountName in Active Directory]
        #[arg(long, value_name = "NAME")]
        user_attribute: Option<String>,
    },
    /// Let the people of a provider of OpenID Connect sign in; it is tried first
    #[command(after_help = "Example:
  quorate directory set-oidc sso --issuer https://id.example.com/realms/it --client-id quorate --secret-file client.secret")]
    SetOidc {
        #[command(flatten)]
        common: DirectoryArgs,
        /// As the provider calls itself
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// As it calls this site
        #[arg(long, value_name = "ID")]
        client_id: String,
        /// What it is asked for [default: 'openid profile email']
        #[arg(long)]
        scopes: Option<String>,
        /// Has the name of a user [default: preferred_username]
        #[arg(long, value_name = "NAME")]
        user_claim: Option<String>,
        /// Has their groups, also as a path like realm_access.roles [default: groups]
        #[arg(long, value_name = "NAME")]
        groups_claim: Option<String>,
    },
    /// Restrict which entries of an LDAP directory count as users and groups; this replaces both filters
    #[command(after_help = "Examples:
  quorate directory set-filters corp --user-filter '(departmentNumber=IT)' --group-filter '(cn=virt-*)'
  quorate directory set-filters corp --none")]
    SetFilters {
        #[arg(value_name = "DIRECTORY")]
        name: String,
        /// Only users who match this LDAP filter can sign in
        #[arg(long, value_name = "FILTER")]
        user_filter: Option<String>,
        /// Only groups that match this LDAP filter give roles
        #[arg(long, value_name = "FILTER")]
        group_filter: Option<String>,
        /// Remove both filters
        #[arg(
            long,
            required_unless_present_any = ["user_filter", "group_filter"],
            conflicts_with_all = ["user_filter", "group_filter"]
        )]
        none: bool,
    },
    /// Look up an LDAP user without their password: their entry, their groups, and why they could not sign in
    #[command(after_help = "Example:\n  quorate directory test alice@corp")]
    Test {
        /// NAME@DIRECTORY, with the name as it is typed at sign-in
        user: String,
    },
    /// Forget a directory, its users, and the roles of both them and its groups
    #[command(after_help = "Example:\n  quorate directory remove corp")]
    Remove { name: String },
}

#[derive(Debug, Args)]
pub struct DirectoryArgs {
    /// Its users and groups are called NAME@ this
    #[arg(value_name = "DIRECTORY")]
    pub name: String,
    /// Has the password of --bind-dn, or the secret of --client-id, in its first line; - for standard input
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// The authority of its certificate, PEM or DER, where the hosts do not trust that anyway
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}
