//! `quorate directory ...`.

use std::fs::File;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::users::{DirectoryBody, DirectoryDetails, DirectoryUserReport, DirectoryView};
use statemachine::state::{Directory, DirectoryProtocol, LdapDirectory, LdapFilters, OidcProvider};

use super::Context;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, or_dash};
use crate::password;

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

/// The first bytes of a DER certificate, which Windows exports: a SEQUENCE with a two-byte length.
const DER_PREFIX: [u8; 2] = [0x30, 0x82];

pub(crate) async fn run(context: &Context, command: DirectoryCommand) -> Result<(), Failure> {
    match command {
        DirectoryCommand::Show { name } => listed::show::<DirectoryDetails>(context, &name).await,
        DirectoryCommand::List => {
            let list = context.client.call(routes::directories().decode_as::<List<DirectoryDetails>>()).await?;
            output::show(context.format, &list)?;
            for group in list.items.iter().flat_map(|details| &details.case_insensitive_groups) {
                let advice = format!(
                    "group {group} matches in upper and lower case, because its roles predate feature level 12; revoke \
                     them all, then grant them with the provider's spelling"
                );
                output::advise(context.format, &advice);
            }
            Ok(())
        }
        DirectoryCommand::SetFilters { name, user_filter, group_filter, .. } => {
            let filters = LdapFilters { user_filter, group_filter };
            let result = context.client.call(routes::directories_filters_set(name.as_str(), &filters)).await?;
            output::print_result(
                context.format,
                &result,
                &format!("filters of directory {name} updated (seq {})", result.seq),
            )
        }
        DirectoryCommand::Test { user } => {
            let Some((name, directory)) = user.rsplit_once('@').filter(|(name, _)| !name.is_empty()) else {
                return Err(Failure::Usage(format!("cannot test user {user}: write the name as NAME@DIRECTORY")));
            };
            let report = context.client.call(routes::directories_users_test(directory, name)).await?;
            output::show(context.format, &report)
        }
        DirectoryCommand::SetLdap { common, url: urls, base_dn, group_base_dn, bind_dn, user_attribute } => {
            let directory = LdapDirectory { urls, base_dn, group_base_dn, bind_dn, user_attribute };
            set(context, common, DirectoryProtocol::Ldap(directory)).await
        }
        DirectoryCommand::SetOidc { common, issuer, client_id, scopes, user_claim, groups_claim } => {
            let provider = OidcProvider {
                issuer,
                client_id,
                scopes,
                user_claim,
                groups_claim,
                authorization_endpoint: String::new(),
            };
            set(context, common, DirectoryProtocol::Oidc(provider)).await?;
            let advice = "at the provider, allow the redirect URI https://ADDRESS:7443/signed-in for each portal address that \
                 users open";
            output::advise(context.format, advice);
            Ok(())
        }
        DirectoryCommand::Delete { name } => {
            let result = context.client.call(routes::directories_remove(&name)).await?;
            output::print_result(context.format, &result, &format!("directory {name} deleted (seq {})", result.seq))
        }
    }
}

async fn set(context: &Context, args: DirectoryArgs, protocol: DirectoryProtocol) -> Result<(), Failure> {
    let DirectoryArgs { name, secret_file, ca_file } = args;
    let secret = secret_file.as_deref().map(password::read).transpose()?;
    let ca = ca_file.as_deref().map(read_certificates).transpose()?.unwrap_or_default();
    let result = context.client.call(routes::directories_set(&name, &DirectoryBody { protocol, ca, secret })).await?;
    let advice = format!("its users need a role to sign in: `quorate role grant viewer --group NAME@{name}`");
    output::print_result(
        context.format,
        &result,
        &format!("directory {name} tested and saved (seq {}); {advice}", result.seq),
    )
}

/// Reads PEM or DER certificates and returns them as PEM.
fn read_certificates(path: &Path) -> Result<String, Failure> {
    let read_error = |why: String| Failure::Local(format!("cannot read certificates from {}: {why}", path.display()));
    let bytes = File::open(path).and_then(|file| textfile::read(file, Directory::MAX_BYTES));
    let bytes = bytes.map_err(|error| read_error(error.to_string()))?;
    if bytes.starts_with(&DER_PREFIX) {
        return Ok(format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(bytes)));
    }
    let text = textfile::decode(&bytes).map_err(|error| read_error(error.to_string()))?;
    if text.is_empty() { Err(read_error("it is empty".to_owned())) } else { Ok(text) }
}

impl Show for DirectoryUserReport {
    fn table(&self) -> String {
        let mut table = Table::without_header();
        table.field("user", &self.user);
        table.field("dn", &self.dn);
        table.field("full name", &self.full_name);
        for group in &self.groups {
            table.field("group", format!("{}{}", group.name, if group.has_role { " (has a role)" } else { "" }));
        }
        table.field("role on the site", or_dash(self.site_role));
        for problem in &self.problems {
            table.field("problem", problem);
        }
        table.render()
    }
}

impl Tabular for List<DirectoryDetails> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "PROTOCOL", "ADDRESS", "USER FILTER", "GROUP FILTER"]);
        for DirectoryDetails { directory: DirectoryView { name, protocol }, filters, .. } in &self.items {
            let (protocol, address) = match protocol {
                DirectoryProtocol::Ldap(directory) => ("LDAP", directory.urls.join(", ")),
                DirectoryProtocol::Oidc(provider) => ("OpenID Connect", provider.issuer.clone()),
            };
            let filters = filters.clone().unwrap_or_default();
            let (users, groups) = (or_dash(filters.user_filter), or_dash(filters.group_filter));
            table.row(vec![name.clone(), protocol.to_owned(), address, users, groups]);
        }
        table.sorted()
    }
}
