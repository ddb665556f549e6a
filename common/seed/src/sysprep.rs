//! Generates a Windows unattend file for a sysprepped image, or fills in the variables of the owner's file. As with a
//! seed, the result must never change for the same input.

use quick_xml::escape::escape;

/// The limit of NetBIOS.
const MAX_COMPUTER_NAME: usize = 15;
const DEFAULT_LOCALE: &str = "en-US";
/// The variable for the password.
pub const PASSWORD_VARIABLE: &str = "$AdminPassword$";

/// An empty value is not set. No value may contain control characters, which XML cannot represent.
#[derive(Clone, Copy, Default)]
pub struct SysprepValues<'a> {
    pub computer_name: &'a str,
    pub user: &'a str,
    pub password: &'a str,
    pub product_key: &'a str,
    pub domain: &'a str,
    pub domain_user: &'a str,
    pub domain_password: &'a str,
    pub organizational_unit: &'a str,
    pub organization: &'a str,
    pub time_zone: &'a str,
    pub input_locale: &'a str,
    pub system_locale: &'a str,
    pub ui_language: &'a str,
    pub user_locale: &'a str,
}

/// Whether an unattend file uses one of the variables.
pub fn has_variables(file: &str) -> bool {
    SysprepValues::default().variables().iter().any(|(name, _)| file.contains(name))
}

/// Whether XML can represent the value, and it has one line.
pub fn is_valid_value(value: &str) -> bool {
    !value.chars().any(crate::check::breaks_a_line)
}

/// Whether Windows accepts the part of the name that it gets.
pub fn is_valid_computer_name(name: &str) -> bool {
    let name = short_name(name);
    let is_known = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || !byte.is_ascii();
    name.bytes().all(is_known) && !name.bytes().all(|byte| byte.is_ascii_digit())
}

fn short_name(name: &str) -> &str {
    let label = name.split('.').next().unwrap_or_default();
    let end = (0..=MAX_COMPUTER_NAME).rev().find(|end| label.is_char_boundary(*end));
    &label[..end.unwrap_or_default()]
}

impl<'a> SysprepValues<'a> {
    /// The names are those of oVirt's templates.
    fn variables(&self) -> [(&'static str, &'a str); 14] {
        [
            (PASSWORD_VARIABLE, self.password),
            ("$ComputerName$", short_name(self.computer_name)),
            ("$DomainAdmin$", self.domain_user),
            ("$DomainAdminPassword$", self.domain_password),
            ("$InputLocale$", or(self.input_locale, DEFAULT_LOCALE)),
            ("$JoinDomain$", self.domain),
            ("$MachineObjectOU$", self.organizational_unit),
            ("$OrgName$", self.organization),
            ("$ProductKey$", self.product_key),
            ("$SetupUiLanguageUiLanguage$", or(self.ui_language, DEFAULT_LOCALE)),
            ("$SystemLocale$", or(self.system_locale, DEFAULT_LOCALE)),
            ("$TimeZone$", or(self.time_zone, "UTC")),
            ("$UILanguage$", or(self.ui_language, DEFAULT_LOCALE)),
            ("$UserLocale$", or(self.user_locale, DEFAULT_LOCALE)),
        ]
    }

    /// Replaces the variables of a well-formed file in one pass, so that a value is never read as a variable or as
    /// markup. Comments stay as they are.
    pub fn substituted(&self, file: &str) -> String {
        let (variables, mut result, mut rest) = (self.variables(), String::new(), file);
        let mut is_in_cdata = false;
        while let Some(next) = rest.chars().next() {
            if let Some(&(name, value)) = variables.iter().find(|(name, _)| rest.starts_with(name)) {
                match is_in_cdata {
                    // Only these characters can be part of the section's end, also with the text around the value.
                    true if value.contains([']', '>']) => result += &format!("]]>{}<![CDATA[", escape(value)),
                    true => result += value,
                    false => result += &escape(value),
                }
                rest = &rest[name.len()..];
                continue;
            }
            let length = match !is_in_cdata && rest.starts_with("<!--") {
                true => rest.find("-->").unwrap_or(rest.len()),
                false => next.len_utf8(),
            };
            is_in_cdata = if is_in_cdata { !rest.starts_with("]]>") } else { rest.starts_with("<![CDATA[") };
            result += &rest[..length];
            rest = &rest[length..];
        }
        result
    }

    /// The file for 64-bit Windows 7 and later. Unset values are omitted, because Setup fails on some empty elements.
    pub fn generated(&self) -> String {
        let identity = [
            text("ComputerName", short_name(self.computer_name)),
            text("ProductKey", self.product_key),
            text("RegisteredOrganization", self.organization),
            text("TimeZone", self.time_zone),
        ];
        let specialize = [component("Shell-Setup", &identity), component("UnattendedJoin", &[self.domain_join()])];
        let locales = [
            ("InputLocale", self.input_locale),
            ("SystemLocale", self.system_locale),
            ("UILanguage", self.ui_language),
            ("UserLocale", self.user_locale),
        ];
        let locales = locales.map(|(name, value)| text(name, or(value, DEFAULT_LOCALE)));
        let pages = [text("HideEULAPage", "true"), text("HideWirelessSetupInOOBE", "true"), text("ProtectYourPC", "3")];
        let shell = [parent("OOBE", "", &pages), self.accounts()];
        let oobe = [component("International-Core", &locales), component("Shell-Setup", &shell)];
        let passes = [
            parent("settings", r#" pass="specialize""#, &specialize),
            parent("settings", r#" pass="oobeSystem""#, &oobe),
        ];
        let namespaces = concat!(
            r#" xmlns="urn:schemas-microsoft-com:unattend""#,
            r#" xmlns:wcm="http://schemas.microsoft.com/WMIConfig/2002/State""#
        );
        format!("{}\n{}", crate::unattend::DECLARATION, parent("unattend", namespaces, &passes))
    }

    fn domain_join(&self) -> String {
        if self.domain.is_empty() {
            return String::new();
        }
        let (domain, user) = match self.domain_user.split_once('\\') {
            Some(parts) => parts,
            // Setup takes a user principal name only without a domain.
            None if self.domain_user.contains('@') => ("", self.domain_user),
            None => (self.domain, self.domain_user),
        };
        let credentials = [text("Domain", domain), text("Password", self.domain_password), text("Username", user)];
        let settings = [
            if user.is_empty() { text("UnsecureJoin", "true") } else { parent("Credentials", "", &credentials) },
            text("JoinDomain", self.domain),
            text("MachineObjectOU", self.organizational_unit),
        ];
        parent("Identification", "", &settings)
    }

    /// Without a password, Windows asks for an account on its console.
    fn accounts(&self) -> String {
        if self.password.is_empty() {
            return String::new();
        }
        let password = |name| parent(name, "", &[text("Value", self.password), text("PlainText", "true")]);
        // Client editions disable the built-in Administrator unless it is also listed as a local account.
        let account =
            [password("Password"), text("Group", "Administrators"), text("Name", or(self.user, "Administrator"))];
        let local = parent("LocalAccounts", "", &[parent("LocalAccount", r#" wcm:action="add""#, &account)]);
        parent("UserAccounts", "", &[password("AdministratorPassword"), local])
    }
}

fn or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

fn text(name: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("<{name}>{}</{name}>\n", escape(value)) }
}

/// Empty if all children are.
fn parent(name: &str, attributes: &str, children: &[String]) -> String {
    let mut content = String::new();
    for line in children.iter().flat_map(|child| child.lines()) {
        content.extend(["  ", line, "\n"]);
    }
    if content.is_empty() { content } else { format!("<{name}{attributes}>\n{content}</{name}>\n") }
}

fn component(name: &str, settings: &[String]) -> String {
    let identity = r#"processorArchitecture="amd64" publicKeyToken="31bf3856ad364e35" language="neutral""#;
    parent("component", &format!(r#" name="Microsoft-Windows-{name}" {identity} versionScope="nonSxS""#), settings)
}
