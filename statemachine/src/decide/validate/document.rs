//! Validation of user data and unattend files before hostd encrypts them. The state machine sees only their outlines.

use seed::Seed;
use seed::sysprep::{PASSWORD_VARIABLE, has_variables};

use super::invalid;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FirstBoot, GuestDocument};

/// A document in the form that its guest gets.
pub struct CheckedDocument {
    pub text: String,
    /// See [`crate::state::SealedDocument::outline`].
    pub outline: &'static str,
}

impl CheckedDocument {
    /// Applies the rules that do not depend on the VM's other settings. They reject a sealed document.
    pub fn parse(document: GuestDocument, text: &str) -> Result<CheckedDocument, Rejection> {
        match document {
            GuestDocument::UserData => user_data(text).map_err(|why| invalid("cloud-init settings", why)),
            GuestDocument::Unattend => unattend(text).map_err(|why| invalid("unattend file", why)),
        }
    }
}

fn user_data(text: &str) -> Result<CheckedDocument, String> {
    let text = seed::normalize_user_data(text);
    if text.len() > FirstBoot::MAX_USER_DATA_BYTES {
        return Err(reasons::cloud_init_limit(&text.len(), &"bytes of user data", &FirstBoot::MAX_USER_DATA_BYTES));
    }
    let mut seed = Seed {
        instance_id: "guest".to_owned(),
        host_name: "guest".to_owned(),
        user_data: Some(text.clone()),
        ..Seed::default()
    };
    let outline = if !text.starts_with('{') {
        "#cloud-config\n"
    } else if seed::replaces_ignition_config(&text) {
        r#"{"ignition":{"config":{"replace":{"source":""}}}}"#
    } else {
        // The VM can get a login later, so the config must be able to take one.
        seed.password_hash = Some(String::new());
        "{}"
    };
    seed.check().map_err(|error| error.to_string())?;
    Ok(CheckedDocument { text, outline })
}

fn unattend(text: &str) -> Result<CheckedDocument, String> {
    let text = seed::unattend::normalized(text).map_err(|error| error.to_string())?;
    let outline = if text.contains(PASSWORD_VARIABLE) {
        "<unattend>$AdminPassword$</unattend>"
    } else if has_variables(&text) {
        "<unattend>$ComputerName$</unattend>"
    } else {
        "<unattend/>"
    };
    Ok(CheckedDocument { text, outline })
}
