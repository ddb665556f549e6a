//! `quorate user`, `role` and `directory`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hostd_client::duration::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// List local users, and directory users who have signed in
    #[command(after_help = "Example:\n  quorate user list")]
    List,
    /// Show a user
    #[command(after_help = "Example:\n  quorate user show alice")]
    Show { name: String },
    /// Create a user; fails if the name exists
    #[command(after_help = "Example:\n  quorate user create alice --password --full-name 'Alice Kim' --group ops")]
    Create(UserArgs),
    /// Create or update a user
    ///
    /// When it creates a user, it warns if an existing user has a similar name. For an unknown user who has no role, it
    /// exits with 3 if it would only disable or enable the user, or if it sets no password and a name without
    /// @DIRECTORY exists in a directory.
    #[command(after_help = "Examples:
  quorate user set alice --password --full-name 'Alice Kim' --group ops
  quorate user set bob@corp --enabled false")]
    Set(UserArgs),
    /// Create an API token for a user and print it; it is shown only once
    ///
    /// The token has the roles that the user has at the time of each request.
    #[command(after_help = "Example:\n  quorate user token alice --ttl 30d > alice.token")]
    Token {
        user: String,
        /// Token lifetime: 90m, 3h, 30d
        #[arg(long, value_name = "DURATION", default_value = "30d", value_parser = parse_duration)]
        ttl: Duration,
        /// Description of the token
        #[arg(long = "description", value_name = "TEXT", default_value = "")]
        note: String,
    },
    /// Manage two-factor authentication with an authenticator app (TOTP)
    #[command(subcommand)]
    Totp(super::TotpCommand),
    /// Delete a user with their roles and tokens
    #[command(after_help = "Example:\n  quorate user delete alice")]
    Delete { user: String },
}

#[derive(Debug, Args)]
pub(crate) struct UserArgs {
    /// NAME, or NAME@DIRECTORY
    pub user: String,
    /// Display name
    #[arg(long, value_name = "TEXT")]
    pub full_name: Option<String>,
    /// Local groups, replacing the current ones; '' for none
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub group: Option<Vec<String>>,
    /// Prompt for a new password
    ///
    /// A password has at least 12 characters. Setting one signs out the user's browsers.
    #[arg(long, conflicts_with = "password_file")]
    pub password: bool,
    /// Read the password from the first line of a file; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Allow the user to sign in; `false` also ends their sessions and tokens
    #[arg(long)]
    pub enabled: Option<bool>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DirectoryCommand {
    /// List directories, without their secrets
    #[command(after_help = "Example:\n  quorate directory list")]
    List,
    /// Show a directory, without its secret
    #[command(after_help = "Example:\n  quorate directory show corp")]
    Show { name: String },
    /// Configure LDAP or Active Directory authentication; the settings are tested before they are saved
    ///
    /// To change a directory, specify all of its options again.
    #[command(after_help = "Example:
  quorate directory set-ldap corp --url ldaps://dc1.example.com --base-dn dc=example,dc=com \\
      --bind-dn quorate@example.com --secret-file bind.password --ca-file corp-ca.pem")]
    SetLdap {
        #[command(flatten)]
        common: DirectoryArgs,
        /// ldaps://, or ldap:// with StartTLS; multiple URLs are tried in order
        #[arg(long, required = true, value_delimiter = ',')]
        url: Vec<String>,
        /// Search base for users
        #[arg(long, value_name = "DN")]
        base_dn: String,
        /// Search base for groups [default: --base-dn]
        #[arg(long, value_name = "DN")]
        group_base_dn: Option<String>,
        /// Account for searches, if anonymous search is not allowed
        #[arg(long, value_name = "DN", requires = "secret_file")]
        bind_dn: Option<String>,
        /// Attribute with the user name [default: uid; sAMAccountName in Active Directory]
        #[arg(long, value_name = "NAME")]
        user_attribute: Option<String>,
    },
    /// Configure OpenID Connect authentication; the settings are tested before they are saved
    ///
    /// The test fetches the issuer's metadata; the client secret is not tested until the first sign-in. A public client
    /// has no secret.
    #[command(after_help = "Example:
  quorate directory set-oidc sso --issuer https://id.example.com/realms/it --client-id quorate --secret-file client.secret")]
    SetOidc {
        #[command(flatten)]
        common: DirectoryArgs,
        /// Issuer URL of the provider
        #[arg(long, value_name = "URL")]
        issuer: String,
        /// Client ID of this site at the provider
        #[arg(long, value_name = "ID")]
        client_id: String,
        /// Scopes to request [default: 'openid profile email']
        ///
        /// Some providers return groups only with the scope `groups`.
        #[arg(long)]
        scopes: Option<String>,
        /// Claim with the user name [default: preferred_username]
        #[arg(long, value_name = "NAME")]
        user_claim: Option<String>,
        /// Claim with the groups, or a path such as realm_access.roles [default: groups]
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
    ///
    /// It needs the role admin on the site.
    #[command(after_help = "Example:\n  quorate directory test alice@corp")]
    Test {
        /// NAME@DIRECTORY, with the name as it is typed at sign-in
        user: String,
    },
    /// Delete a directory, its users, and the roles of its users and groups
    #[command(after_help = "Example:\n  quorate directory delete corp")]
    Delete { name: String },
}

#[derive(Debug, Args)]
pub(crate) struct DirectoryArgs {
    /// Directory name; its users and groups are named NAME@DIRECTORY
    #[arg(value_name = "DIRECTORY")]
    pub name: String,
    /// File whose first line is the --bind-dn password or the client secret; - for standard input
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
    /// CA certificate of the server, PEM or DER, if the hosts do not already trust it
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
}
