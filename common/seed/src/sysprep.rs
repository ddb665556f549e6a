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
    !value.chars().any(crate::check::is_control_or_line_break)
}

/// Whether Windows accepts the part of the name that it gets.
pub fn is_valid_computer_name(name: &str) -> bool {
    let name = netbios_name(name);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || !byte.is_ascii();
    name.bytes().all(is_allowed) && !name.bytes().all(|byte| byte.is_ascii_digit())
}

fn netbios_name(name: &str) -> &str {
    let label = name.split('.').next().unwrap_or_default();
    let end = (0..=MAX_COMPUTER_NAME).rev().find(|end| label.is_char_boundary(*end));
    &label[..end.unwrap_or_default()]
}

impl<'a> SysprepValues<'a> {
    /// The names are those of oVirt's templates.
    fn variables(&self) -> [(&'static str, &'a str); 14] {
        [
            (PASSWORD_VARIABLE, self.password),
            ("$ComputerName$", netbios_name(self.computer_name)),
            ("$DomainAdmin$", self.domain_user),
            ("$DomainAdminPassword$", self.domain_password),
            ("$InputLocale$", non_empty_or(self.input_locale, DEFAULT_LOCALE)),
            ("$JoinDomain$", self.domain),
            ("$MachineObjectOU$", self.organizational_unit),
            ("$OrgName$", self.organization),
            ("$ProductKey$", self.product_key),
            ("$SetupUiLanguageUiLanguage$", non_empty_or(self.ui_language, DEFAULT_LOCALE)),
            ("$SystemLocale$", non_empty_or(self.system_locale, DEFAULT_LOCALE)),
            ("$TimeZone$", non_empty_or(self.time_zone, "UTC")),
            ("$UILanguage$", non_empty_or(self.ui_language, DEFAULT_LOCALE)),
            ("$UserLocale$", non_empty_or(self.user_locale, DEFAULT_LOCALE)),
        ]
    }

    /// Replaces the variables of a well-formed file in one pass, so that a value is never read as a variable or as
    /// markup. Comments stay as they are.
    pub fn substitute_variables(&self, file: &str) -> String {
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
    pub fn generate_answer_file(&self) -> String {
        let identity = [
            text_element("ComputerName", netbios_name(self.computer_name)),
            text_element("ProductKey", self.product_key),
            text_element("RegisteredOrganization", self.organization),
            text_element("TimeZone", self.time_zone),
        ];
        let specialize = [component("Shell-Setup", &identity), component("UnattendedJoin", &[self.domain_join()])];
        let locales = [
            ("InputLocale", self.input_locale),
            ("SystemLocale", self.system_locale),
            ("UILanguage", self.ui_language),
            ("UserLocale", self.user_locale),
        ];
        let locales = locales.map(|(name, value)| text_element(name, non_empty_or(value, DEFAULT_LOCALE)));
        let oobe_settings = [
            text_element("HideEULAPage", "true"),
            text_element("HideWirelessSetupInOOBE", "true"),
            text_element("ProtectYourPC", "3"),
        ];
        let shell = [parent_element("OOBE", "", &oobe_settings), self.accounts()];
        let oobe = [component("International-Core", &locales), component("Shell-Setup", &shell)];
        let passes = [
            parent_element("settings", r#" pass="specialize""#, &specialize),
            parent_element("settings", r#" pass="oobeSystem""#, &oobe),
        ];
        let namespaces = concat!(
            r#" xmlns="urn:schemas-microsoft-com:unattend""#,
            r#" xmlns:wcm="http://schemas.microsoft.com/WMIConfig/2002/State""#
        );
        format!("{}\n{}", crate::unattend::DECLARATION, parent_element("unattend", namespaces, &passes))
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
        let credentials = [
            text_element("Domain", domain),
            text_element("Password", self.domain_password),
            text_element("Username", user),
        ];
        let settings = [
            if user.is_empty() {
                text_element("UnsecureJoin", "true")
            } else {
                parent_element("Credentials", "", &credentials)
            },
            text_element("JoinDomain", self.domain),
            text_element("MachineObjectOU", self.organizational_unit),
        ];
        parent_element("Identification", "", &settings)
    }

    /// Without a password, Windows asks for an account on its console.
    fn accounts(&self) -> String {
        if self.password.is_empty() {
            return String::new();
        }
        let password =
            |name| parent_element(name, "", &[text_element("Value", self.password), text_element("PlainText", "true")]);
        // Client editions disable the built-in Administrator unless it is also listed as a local account.
        let account = [
            password("Password"),
            text_element("Group", "Administrators"),
            text_element("Name", non_empty_or(self.user, "Administrator")),
        ];
        let local_accounts =
            parent_element("LocalAccounts", "", &[parent_element("LocalAccount", r#" wcm:action="add""#, &account)]);
        parent_element("UserAccounts", "", &[password("AdministratorPassword"), local_accounts])
    }
}

fn non_empty_or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

fn text_element(name: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!("<{name}>{}</{name}>\n", escape(value)) }
}

/// Empty if all children are.
fn parent_element(name: &str, attributes: &str, children: &[String]) -> String {
    let mut content = String::new();
    for line in children.iter().flat_map(|child| child.lines()) {
        content.extend(["  ", line, "\n"]);
    }
    if content.is_empty() { content } else { format!("<{name}{attributes}>\n{content}</{name}>\n") }
}

fn component(name: &str, settings: &[String]) -> String {
    let identity = r#"processorArchitecture="amd64" publicKeyToken="31bf3856ad364e35" language="neutral""#;
    parent_element(
        "component",
        &format!(r#" name="Microsoft-Windows-{name}" {identity} versionScope="nonSxS""#),
        settings,
    )
}
