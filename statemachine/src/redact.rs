//! Removes secrets from values before they leave the API. The `secrets` columns of `events!` and `maps!` say which
//! events and entries have such a value.

use std::sync::Arc;

use crate::backup::{PendingUpdate, Replica, Repository};
use crate::state::{
    Directory, FenceDevice, FirstBoot, GuestDocument, GuestSecret, Sealed, SiteCertificate, Suspension,
    SuspensionPhase, Token, Totp, User, Vm, VmImportRecord, VmSpec, Webhook,
};
use crate::storage::{
    Domain, DomainKey, ImageSource, ImageSourceSettings, RegisteredLun, SealedUrl, Snapshot, Template,
};

pub trait Redact {
    /// Empties encrypted secrets, zeroes the hashes of secrets, and masks user data and unattend files.
    fn redact(&mut self);
}

macro_rules! secret_fields {
    ($($type:ty: $($field:ident),+;)*) => {$(
        impl Redact for $type {
            fn redact(&mut self) {
                $(self.$field.redact();)+
            }
        }
    )*};
}

secret_fields! {
    Domain: secret;
    DomainKey: secret;
    ImageSource: settings;
    ImageSourceSettings: url, checksum_url;
    PendingUpdate: spec;
    RegisteredLun: secret;
    Replica: update;
    Repository: key, secret_access_key;
    SealedUrl: sealed;
    SiteCertificate: key;
    Snapshot: spec;
    Template: spec;
    Token: secret_hash;
    Totp: secret, recovery_codes;
    User: password;
    Vm: spec, granted_spec;
    Webhook: secret;
}

impl Redact for Sealed {
    fn redact(&mut self) {
        self.0.clear();
    }
}

/// The hash of a token's secret.
impl Redact for [u8; 32] {
    fn redact(&mut self) {
        self.fill(0);
    }
}

impl Redact for Arc<Directory> {
    fn redact(&mut self) {
        Arc::make_mut(self).secret.redact();
    }
}

/// Earlier releases stored credentials such as an SNMP community among the options. They are shown as secrets.
impl Redact for FenceDevice {
    fn redact(&mut self) {
        let credentials = self.options.extract_if(.., |option, _| FenceDevice::is_credential(option));
        self.secrets.extend(credentials.map(|(option, _)| (option, Sealed::default())));
        self.secrets.values_mut().for_each(Redact::redact);
    }
}

/// The progress describes the source, so only a site admin reads it.
impl Redact for VmImportRecord {
    fn redact(&mut self) {
        self.progress.clear();
    }
}

impl Redact for Suspension {
    fn redact(&mut self) {
        match &mut self.phase {
            SuspensionPhase::Saving { .. } => {}
            SuspensionPhase::Suspended(saved) | SuspensionPhase::Resuming { saved, .. } => saved.spec.redact(),
        }
    }
}

/// The documents are masked whether they are plain text from an earlier release or sealed.
impl Redact for Arc<VmSpec> {
    fn redact(&mut self) {
        if self.documents().next().is_some() {
            mask(Arc::make_mut(self).documents_mut());
        }
    }
}

impl Redact for FirstBoot {
    fn redact(&mut self) {
        mask(GuestDocument::collect_mut(Some(self), None));
    }
}

pub(crate) fn mask_unattend(unattend: &mut String) {
    mask(GuestDocument::collect_mut(None, Some(unattend)));
}

fn mask(documents: Vec<(GuestDocument, &mut String)>) {
    documents.into_iter().for_each(|(_, text)| GuestSecret::MASK.clone_into(text));
}

impl<T: Redact> Redact for Option<T> {
    fn redact(&mut self) {
        if let Some(value) = self {
            value.redact();
        }
    }
}

impl<T: Redact> Redact for Vec<T> {
    fn redact(&mut self) {
        self.iter_mut().for_each(Redact::redact);
    }
}

impl<T: Redact> Redact for Box<T> {
    fn redact(&mut self) {
        T::redact(self);
    }
}
