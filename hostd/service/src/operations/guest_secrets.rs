//! Encrypts the write-only values in a request about a VM.

use std::fmt::Debug;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::secret::SecretText;
use hostd_node::guest_secrets;
use statemachine::state::{GuestSecret, VmFields, VmSpec};

use super::Writer;

/// The secrets that a request sets or removes, in the order of [`VmSpec::SECRET_FIELDS`].
pub(super) struct SealedSecrets(pub(super) [Option<GuestSecret>; 3]);

impl SealedSecrets {
    /// Also returns the writer for the request. The log stores a request's hash, which would allow offline guessing, so
    /// that is replaced by the hash of `request`'s `Debug` output, which omits secrets.
    pub(super) async fn of(
        writer: &Writer,
        texts: [Option<&SecretText>; 3],
        request: &(impl Debug + Sync),
    ) -> Result<(Writer, SealedSecrets), Problem> {
        let (mut writer, mut sealed) = (writer.clone(), <[Option<GuestSecret>; 3]>::default());
        for (index, field) in VmSpec::SECRET_FIELDS.into_iter().enumerate() {
            sealed[index] = match texts[index].map(SecretText::expose) {
                None | Some(GuestSecret::MASK) => None,
                Some("") => Some(GuestSecret::default()),
                Some(text) => {
                    statemachine::first_boot::check_secret(field, text)
                        .map_err(|why| Problem::new(Code::BadRequest, why))?;
                    writer.body_hash = *blake3::hash(format!("{request:?}").as_bytes()).as_bytes();
                    // Boxed, so that other writes do not copy this large future.
                    Some(Box::pin(guest_secrets::seal(&writer.host.member, field, text)).await?)
                }
            };
        }
        Ok((writer, SealedSecrets(sealed)))
    }

    pub(super) fn apply_to(self, fields: &mut VmFields) {
        [fields.password, fields.product_key, fields.domain_password] = self.0;
    }

    pub(super) fn apply_to_spec(self, spec: &mut VmSpec) {
        for (field, secret) in spec.secrets_mut().into_iter().zip(self.0) {
            *field = secret.unwrap_or_default();
        }
    }
}

/// A definition that was copied from a response would otherwise give a VM without its password.
pub(super) fn reject_masks(texts: [Option<&SecretText>; 3]) -> Result<(), Problem> {
    let is_mask = |text: &Option<&SecretText>| text.is_some_and(|text| text.expose() == GuestSecret::MASK);
    let Some(index) = texts.iter().position(is_mask) else { return Ok(()) };
    let why = format!("`{}` is the placeholder from a response, not a value", VmSpec::SECRET_FIELDS[index]);
    Err(Problem::new(Code::BadRequest, why).action("specify the value or omit the field"))
}
