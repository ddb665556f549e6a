//! The certificate of the portal and the API for the site's own DNS names.

use hostd_api::Problem;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::site_certificate::{SiteCertificateBody, SiteCertificateView};
use hostd_api::write::WriteResponse;
use statemachine::command::AuthCommand;

use super::{Reader, Writer};
use crate::power::secrets;
use crate::site_certificate::validate;

pub async fn show(reader: &Reader, query: &ReadQuery) -> Result<Item<Option<SiteCertificateView>>, Problem> {
    reader.item(query, |state| Ok(SiteCertificateView::of(state))).await
}

pub async fn set(writer: &Writer, body: SiteCertificateBody) -> Result<WriteResponse, Problem> {
    let member = &writer.host.member;
    let (mut certificate, key) = validate(&body, member.now_ms())?;
    certificate.key = secrets::encrypt_named(member, secrets::CERTIFICATE, &certificate.fingerprint, key).await?;
    // The hash of the request omits secrets, which are all of its fields, so another certificate would pass for a retry.
    let writer = Writer { body_hash: *blake3::hash(certificate.chain.as_bytes()).as_bytes(), ..writer.clone() };
    writer.write(AuthCommand::CertificateSet { certificate }.into()).await
}

pub async fn remove(writer: &Writer) -> Result<WriteResponse, Problem> {
    writer.write(AuthCommand::CertificateRemove.into()).await
}
