//! Users and groups in Active Directory.

use ldap3::{Scope, SearchEntry, ldap_escape};

use super::dn;
use super::server::{Server, first_value, values};

/// Names a user, and a group too: a `cn` is not unique in a domain.
pub(super) const ACCOUNT_NAME_ATTRIBUTE: &str = "sAMAccountName";
pub(super) const GROUP_RID_ATTRIBUTE: &str = "primaryGroupToken";
const DOMAIN_USERS_RID: &str = "513";
/// LDAP_CAP_ACTIVE_DIRECTORY_OID.
const AD_CAPABILITY_OID: &str = "1.2.840.113556.1.4.800";
/// LDAP_MATCHING_RULE_IN_CHAIN, which follows nested groups.
const MATCHING_RULE_IN_CHAIN: &str = "1.2.840.113556.1.4.1941";
/// GROUP_TYPE_SECURITY_ENABLED. A distribution group is a mailing list, which its members can often join themselves.
const SECURITY_GROUP_FILTER: &str = "(groupType:1.2.840.113556.1.4.803:=-2147483648)";

pub(super) fn is_served_by(server: &Server) -> bool {
    server.root_dse.iter().flat_map(|root| values(root, "supportedCapabilities")).any(|it| it == AD_CAPABILITY_OID)
}

/// `typed` is `alice`, `CORP\alice`, a userPrincipalName, or the implicit one: `alice@` and the domain's DNS name.
pub(super) async fn find_users(
    server: &mut Server,
    base: &str,
    attribute: &str,
    entered_name: &str,
    attributes: &[&str],
) -> Result<Vec<SearchEntry>, String> {
    let (name, domain) = match (entered_name.split_once('\\'), entered_name.rsplit_once('@')) {
        (Some((domain, name)), _) => (name, dns_name(server, domain).await?),
        (None, upn_parts) => {
            let entries =
                server.search(base, Scope::Subtree, &user_filter(attribute, entered_name), attributes).await?;
            let Some((name, domain)) = upn_parts.filter(|_| entries.is_empty()) else { return Ok(entries) };
            (name, domain.to_owned())
        }
    };
    let mut entries = server.search(base, Scope::Subtree, &user_filter(attribute, name), attributes).await?;
    entries.retain(|user| dn::dns_domain(&user.dn).eq_ignore_ascii_case(&domain));
    Ok(entries)
}

/// The DNS name of the domain with this NetBIOS name, or else the name itself.
async fn dns_name(server: &mut Server, domain: &str) -> Result<String, String> {
    let configuration = server.root_dse.as_ref().and_then(|root| first_value(root, "configurationNamingContext"));
    let base = format!("CN=Partitions,{}", configuration.ok_or("it does not show its configuration partition")?);
    let filter = format!("(&(objectClass=crossRef)(nETBIOSName={}))", ldap_escape(domain));
    let partitions = server.search(&base, Scope::OneLevel, &filter, &["dnsRoot"]).await?;
    Ok(partitions.iter().find_map(|partition| first_value(partition, "dnsRoot")).unwrap_or(domain).to_owned())
}

fn user_filter(attribute: &str, name: &str) -> String {
    let name = ldap_escape(name);
    format!("(&(objectCategory=person)(|({attribute}={name})(userPrincipalName={name})))")
}

/// The filter for all groups.
pub(super) fn any_group_filter() -> String {
    format!("(&(objectClass=group){SECURITY_GROUP_FILTER})")
}

/// The filter for the groups of a user, nested ones included.
pub(super) fn member_filter(dn: &str) -> String {
    format!("(member:{MATCHING_RULE_IN_CHAIN}:={})", ldap_escape(dn))
}

/// Whether the group is Domain Users, whatever its name is. It is every user's primary group, and no `member` value
/// lists that membership.
pub(super) fn is_domain_users(group: &SearchEntry) -> bool {
    first_value(group, GROUP_RID_ATTRIBUTE) == Some(DOMAIN_USERS_RID)
}

/// Why a bind failed although the password was right, from the Win32 error in the diagnostic message. A lockout (775)
/// is left out: the server reports it for any password, which would reveal that the account exists.
pub(super) fn account_problem(diagnostic: &str) -> Option<&'static str> {
    let (_, rest) = diagnostic.split_once(", data ")?;
    match rest.split(',').next()? {
        "532" => Some("the password has expired; change it in the directory, then sign in again"),
        "773" => Some("the password must be changed; change it in the directory, then sign in again"),
        "533" => Some("the account is disabled; contact the directory's administrator"),
        "701" => Some("the account has expired; contact the directory's administrator"),
        "530" | "531" => Some("the account may not sign in now or from here; contact the directory's administrator"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_in_filters() {
        assert_eq!(
            user_filter(ACCOUNT_NAME_ATTRIBUTE, "a*"),
            r"(&(objectCategory=person)(|(sAMAccountName=a\2a)(userPrincipalName=a\2a)))"
        );
        let filter = member_filter(r"CN=Kim\, A (IT),DC=x");
        assert_eq!(filter, r"(member:1.2.840.113556.1.4.1941:=CN=Kim\5c, A \28IT\29,DC=x)");
    }
}
