//! The user data and the unattend file of a VM. The log has them encrypted. The leader decrypts them for any host but
//! a witness, because each of them serves the API and makes backups (ADR 0084).

use std::time::Duration;

use data_encoding::BASE64_NOPAD;
use hostd_api::Problem;
use statemachine::decide::CheckedDocument;
use statemachine::state::{GuestDocument, GuestSecret, Sealed, SealedDocument, VmSpec};

use super::guest_secrets::{KIND, RETRY_TIMEOUT, call_leader};
use super::secrets::{self, SecretsRequest};
use crate::cluster::Cluster;
use crate::member::Member;

/// Validates and encrypts the documents of a request. `known` is the definition that they replace.
pub async fn encrypt_request_documents(
    member: &Member,
    documents: Vec<(GuestDocument, &mut String)>,
    stored_spec: Option<&VmSpec>,
) -> Result<(), Problem> {
    for (document, text) in documents {
        let stored = stored_spec.and_then(|stored_spec| stored_spec.document(document));
        match CheckedDocument::parse(document, text) {
            Ok(checked) => encrypt_document(member, document, checked, stored_spec, text).await?,
            // Both keep the stored value, which an earlier release may have accepted by other rules.
            Err(_) if text.as_str() == GuestSecret::MASK || stored == Some(text.as_str()) => {}
            Err(rejection) => return Err(Problem::from(&rejection)),
        }
    }
    Ok(())
}

/// Encrypts the documents of a definition from a backup. The state machine judges those that are not valid.
/// Returns those that are lost, because the backup has only a ciphertext and `known` has no replacement.
pub async fn encrypt_saved_documents(
    member: &Member,
    spec: &mut VmSpec,
    stored_spec: Option<&VmSpec>,
) -> Result<Vec<GuestDocument>, Problem> {
    let mut lost_documents = Vec::new();
    for (document, text) in spec.documents_mut() {
        if let Ok(checked) = CheckedDocument::parse(document, text) {
            encrypt_document(member, document, checked, stored_spec, text).await?;
        } else if let Some(sealed) = SealedDocument::parse(&statemachine::first_boot::normalized_user_data(text)) {
            // The backup's site could not decrypt it, and a restore must not be a way to have ciphertexts decrypted.
            if let Some(stored) = stored_spec.and_then(|stored_spec| stored_spec.document(document)) {
                stored.clone_into(text);
            } else {
                *text = SealedDocument { ciphertext: "", ..sealed }.to_string();
                lost_documents.push(document);
            }
        }
    }
    Ok(lost_documents)
}

async fn encrypt_document(
    member: &Member,
    document: GuestDocument,
    checked: CheckedDocument,
    stored_spec: Option<&VmSpec>,
    text: &mut String,
) -> Result<(), Problem> {
    let stored = stored_spec.and_then(|stored_spec| stored_spec.document(document));
    // An earlier release did not replace variables. A new value would add sysprep settings, which replace them.
    let has_variables = document == GuestDocument::Unattend && checked.outline.contains('$');
    if let Some(stored) = stored.filter(|stored| *stored == text.as_str() || *stored == checked.text.as_str())
        && has_variables
        && stored_spec.is_some_and(|stored_spec| !stored_spec.sysprep.is_set())
    {
        stored.clone_into(text);
        return Ok(());
    }
    // Another ciphertext of the same text would be a pending change of the VM.
    if let Some(stored) = stored.filter(|stored| SealedDocument::parse(stored).is_some())
        && decrypt_via_leader(member.node(), document, stored, Duration::ZERO).await.ok().flatten().as_ref()
            == Some(&checked.text)
    {
        stored.clone_into(text);
        return Ok(());
    }
    let ciphertext =
        BASE64_NOPAD.encode(&secrets::encrypt_named(member, KIND, document.field_name(), checked.text).await?.0);
    *text = SealedDocument { ciphertext: &ciphertext, outline: checked.outline }.to_string();
    Ok(())
}

/// The plain text of a stored document. `None` if this site does not have its key.
async fn decrypt_via_leader(
    cluster: &dyn Cluster,
    document: GuestDocument,
    stored: &str,
    retry_limit: Duration,
) -> Result<Option<String>, String> {
    let Some(sealed) = SealedDocument::parse(stored) else { return Ok(Some(stored.to_owned())) };
    let request = SecretsRequest::GuestDocument { document, ciphertext: sealed.ciphertext.to_owned() };
    call_leader(cluster, &request, retry_limit).await.map_err(|error| {
        format!("the leader has not decrypted the VM's {} ({error}); try again", document.field_name())
    })
}

/// `spec` with its documents in plain text, for its guest or an export.
pub async fn decrypted_spec(cluster: &dyn Cluster, mut spec: VmSpec) -> Result<VmSpec, String> {
    for (document, text) in spec.documents_mut() {
        let Some(plain) = decrypt_via_leader(cluster, document, text, RETRY_TIMEOUT).await? else {
            return Err(format!(
                "the VM's {} cannot be decrypted, because another site encrypted it or a recovery lost its key; set it \
                 again or remove it with `quorate vm set`",
                document.field_name()
            ));
        };
        *text = plain;
    }
    Ok(spec)
}

/// Like [`decrypted_spec`], but a document without a key stays sealed, so that the VM's disks are still backed up.
pub async fn decrypted_spec_for_backup(cluster: &dyn Cluster, mut spec: VmSpec) -> Result<VmSpec, String> {
    for (document, text) in spec.documents_mut() {
        if let Some(plain) = decrypt_via_leader(cluster, document, text, RETRY_TIMEOUT).await? {
            *text = plain;
        }
    }
    Ok(spec)
}

/// Like [`decrypted_spec`], but masks what cannot be decrypted at once, because reads work without a leader.
pub async fn decrypted_spec_for_response(cluster: &dyn Cluster, mut spec: VmSpec) -> VmSpec {
    for (document, text) in spec.documents_mut() {
        let plain = decrypt_via_leader(cluster, document, text, Duration::ZERO).await.ok().flatten();
        *text = plain.unwrap_or_else(|| GuestSecret::MASK.to_owned());
    }
    spec
}

/// The documents of `spec` whose key this site does not have.
pub async fn undecryptable_documents(cluster: &dyn Cluster, spec: &VmSpec) -> Result<Vec<GuestDocument>, String> {
    let mut documents = Vec::new();
    for document in GuestDocument::ALL {
        let Some(stored) = spec.document(document) else { continue };
        if decrypt_via_leader(cluster, document, stored, Duration::ZERO).await?.is_none() {
            documents.push(document);
        }
    }
    Ok(documents)
}

/// The leader's side of [`decrypt_via_leader`]. The name of the field is part of the encryption, so this decrypts no
/// password.
pub(crate) fn decrypt(member: &Member, document: GuestDocument, ciphertext: &str) -> Result<Option<String>, String> {
    let keys = secrets::load_keys(member)?;
    let sealed = BASE64_NOPAD.decode(ciphertext.as_bytes()).ok().map(Sealed);
    Ok(sealed.and_then(|sealed| keys.decrypt_named(KIND, document.field_name(), &sealed)))
}
