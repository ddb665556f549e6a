//! Encrypts the write-only values, the user data and the unattend file in a request about a VM.

use std::fmt::Debug;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::secret::SecretText;
use hostd_api::spec::VmSpecBody;
use hostd_node::{guest_documents, guest_secrets};
use statemachine::VmId;
use statemachine::state::{FirstBoot, GuestDocument, GuestSecret, VmFields, VmSpec};

use super::Writer;

/// The secrets that a request sets or removes, in the order of [`VmSpec::SECRET_FIELDS`].
pub(super) struct EncryptedGuestSecrets(pub(super) [Option<GuestSecret>; 3]);

impl EncryptedGuestSecrets {
    /// Also returns the writer for the request. The log stores a request's hash, which would allow offline guessing, so
    /// that is replaced by the hash of `request`'s `Debug` output, which omits secrets.
    pub(super) async fn encrypt(
        writer: &Writer,
        texts: [Option<&SecretText>; 3],
        request: &(impl Debug + Sync),
    ) -> Result<(Writer, EncryptedGuestSecrets), Problem> {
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
                    Some(Box::pin(guest_secrets::encrypt(&writer.host.member, field, text)).await?)
                }
            };
        }
        Ok((writer, EncryptedGuestSecrets(sealed)))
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

/// Call it after [`EncryptedGuestSecrets::encrypt`], because a retry has other ciphertexts. `vm` is the VM that the
/// request changes.
pub(super) async fn encrypt_documents(
    writer: &Writer,
    first_boot: &mut Option<FirstBoot>,
    unattend: &mut Option<String>,
    vm: Option<VmId>,
) -> Result<(), Problem> {
    let (member, documents) = (&writer.host.member, GuestDocument::collect_mut(first_boot.as_mut(), unattend.as_mut()));
    if documents.is_empty() {
        return Ok(());
    }
    let current_spec = vm.and_then(|vm| member.current_fold().state.vms.get(&vm).map(|it| it.spec.clone()));
    // Boxed, so that other writes do not copy this large future.
    Box::pin(guest_documents::encrypt_request_documents(member, documents, current_spec.as_deref())).await
}

/// A definition that was copied from a response would otherwise give a VM without its password.
pub(super) fn reject_masks(spec: &VmSpecBody) -> Result<(), Problem> {
    let secrets = VmSpec::SECRET_FIELDS.into_iter().zip(spec.secrets().map(|text| text.map(SecretText::expose)));
    let documents = [spec.first_boot.as_ref().and_then(|it| it.user_data.as_deref()), spec.unattend.as_deref()];
    let mut fields = secrets.chain(GuestDocument::ALL.map(GuestDocument::field_name).into_iter().zip(documents));
    let Some((field, _)) = fields.find(|(_, text)| *text == Some(GuestSecret::MASK)) else { return Ok(()) };
    let message = format!("`{field}` is the placeholder from a response, not a value");
    Err(Problem::new(Code::BadRequest, message).action("specify the value or omit the field"))
}
