//! Validation of the settings that accompany cloud-init settings and unattend files: secrets, search domains, sysprep.

use seed::sysprep::{PASSWORD_VARIABLE, has_variables, is_valid_computer_name, is_valid_value};

use super::invalid;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{FirstBoot, GuestSecret, OsKind, Sysprep, VmSpec};

/// The nonce and the tag have 28 bytes.
const MAX_ENCRYPTION_OVERHEAD_BYTES: usize = 64;
const MAX_CIPHERTEXT_BYTES: usize = GuestSecret::MAX_BYTES + MAX_ENCRYPTION_OVERHEAD_BYTES;

/// Makes every secret reach the guest. A new one brings the settings that carry it, and an unchanged one is removed
/// with them.
pub(super) fn normalize(name: &str, spec: &mut VmSpec, old_spec: Option<&VmSpec>) -> Result<(), Rejection> {
    let blank = VmSpec::default();
    let old_spec = old_spec.unwrap_or(&blank);
    resolve_redacted(spec, old_spec);
    if spec.secrets().iter().any(|secret| secret.ciphertext().len() > MAX_CIPHERTEXT_BYTES) {
        return Err(invalid("password", reasons::first_boot_value_invalid(&"password", &GuestSecret::MAX_BYTES)));
    }
    let is_new = |secret: &GuestSecret, before: &GuestSecret| secret.is_set() && secret != before;
    let has_new_password = is_new(&spec.password, &old_spec.password);
    let has_new_windows_secret =
        is_new(&spec.product_key, &old_spec.product_key) || is_new(&spec.domain_password, &old_spec.domain_password);
    let is_windows = spec.os == OsKind::Windows || !spec.unattend.is_empty();
    let has_new_variables = spec.unattend != old_spec.unattend && has_variables(&spec.unattend);
    let takes_password = spec.first_boot.is_none() || spec.unattend.contains(PASSWORD_VARIABLE);
    if spec.sysprep.is_set()
        || has_new_variables
        || has_new_windows_secret
        || (has_new_password && is_windows && takes_password)
    {
        normalize_sysprep(name, spec, old_spec)?;
    } else {
        (spec.product_key, spec.domain_password) = Default::default();
    }
    if spec.first_boot.is_none() {
        let has_new_search = !spec.dns_search.is_empty() && spec.dns_search != old_spec.dns_search;
        if has_new_search || (has_new_password && !spec.sysprep.is_set()) {
            spec.first_boot = Some(FirstBoot::default());
        } else {
            spec.dns_search.clear();
        }
    }
    let is_in_unattend =
        spec.sysprep.is_set() && (spec.unattend.is_empty() || spec.unattend.contains(PASSWORD_VARIABLE));
    if spec.first_boot.is_none() && !is_in_unattend {
        if has_new_password {
            return Err(invalid("unattend file", reasons::UNATTEND_LACKS_PASSWORD));
        }
        spec.password = GuestSecret::default();
    }
    Ok(())
}

/// A definition from a backup shows only which secrets it had.
fn resolve_redacted(spec: &mut VmSpec, old_spec: &VmSpec) {
    if spec.password.is_redacted() && !old_spec.password.is_set() {
        spec.remove_password();
    }
    for (secret, before) in spec.secrets_mut().into_iter().zip(old_spec.secrets()) {
        if secret.is_redacted() {
            secret.clone_from(before);
        }
    }
}

fn normalize_sysprep(name: &str, spec: &mut VmSpec, old_spec: &VmSpec) -> Result<(), Rejection> {
    let reject = |why: String| Err(invalid("sysprep settings", why));
    if !spec.machine.has_firmware() {
        return reject(reasons::SYSPREP_NEEDS_FIRMWARE.to_owned());
    }
    // As with cloud-init, unchanged settings are not validated again, and do not follow a new name of the VM.
    if spec.sysprep.is_set() && spec.sysprep == old_spec.sysprep {
        return Ok(());
    }
    for (setting, value) in spec.sysprep.values_mut() {
        *value = value.trim().to_owned();
        if value.len() > Sysprep::MAX_VALUE_BYTES || !is_valid_value(value) {
            return reject(reasons::first_boot_value_invalid(&setting, &Sysprep::MAX_VALUE_BYTES));
        }
    }
    let computer_name = &mut spec.sysprep.computer_name;
    if computer_name.is_empty() || *computer_name == Sysprep::ANY_NAME {
        *computer_name = if is_valid_computer_name(name) { name } else { Sysprep::ANY_NAME }.to_owned();
    } else if !is_valid_computer_name(computer_name) {
        return reject(reasons::SYSPREP_NAME_INVALID.to_owned());
    }
    Ok(())
}
