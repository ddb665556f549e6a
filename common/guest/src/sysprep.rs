//! The first-boot settings of a Windows guest.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Windows settings. They make up a generated unattend file, or replace the variables in the VM's own.
#[derive(Debug, Clone, Default, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Sysprep {
    /// Windows gets at most 15 characters, and none after a period. Default: derived from the VM's name.
    pub computer_name: String,
    /// The local administrator who gets the VM's password. Default: `Administrator`.
    pub user: String,
    /// The Active Directory domain to join.
    pub domain: String,
    /// The account for the domain join. Without one, the computer's account must exist.
    pub domain_user: String,
    /// The distinguished name of the organizational unit for the computer's account.
    pub organizational_unit: String,
    pub organization: String,
    /// A Windows name, such as `Korea Standard Time`.
    pub time_zone: String,
    /// Default: `en-US`.
    pub input_locale: String,
    /// Default: `en-US`.
    pub system_locale: String,
    /// Default: `en-US`.
    pub ui_language: String,
    /// Default: `en-US`.
    pub user_locale: String,
}

crate::compare_texts!(Sysprep {
    computer_name,
    user,
    domain,
    domain_user,
    organizational_unit,
    organization,
    time_zone,
    input_locale,
    system_locale,
    ui_language,
    user_locale
});

impl Sysprep {
    pub const MAX_VALUE_BYTES: usize = 512;
    /// Windows chooses a random name. Validation replaces it with the VM's name, where that is valid.
    pub const ANY_NAME: &str = "*";

    pub fn is_set(&self) -> bool {
        *self != Sysprep::default()
    }

    /// Each setting with its name in JSON.
    pub fn values_mut(&mut self) -> [(&'static str, &mut String); 11] {
        [
            ("computer_name", &mut self.computer_name),
            ("user", &mut self.user),
            ("domain", &mut self.domain),
            ("domain_user", &mut self.domain_user),
            ("organizational_unit", &mut self.organizational_unit),
            ("organization", &mut self.organization),
            ("time_zone", &mut self.time_zone),
            ("input_locale", &mut self.input_locale),
            ("system_locale", &mut self.system_locale),
            ("ui_language", &mut self.ui_language),
            ("user_locale", &mut self.user_locale),
        ]
    }
}
