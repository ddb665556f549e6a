//! Encrypted disks: the default and the key of a storage domain (ADR 92).

use hostd_api::problem::Code;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::storage::{DiskEncryption, DomainEncryption, DomainPassphrase, find};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, SecretText};
use statemachine::command::{Actor, StorageCommand, StorageReport};

use super::{FilteredReader, Reader, Writer, disks};
use crate::power::domain_keys;

pub async fn show_domain(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<DomainEncryption>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let domain = find::domain(&fold.state, name)?;
    let mut item = DomainEncryption::of(&fold.state, domain);
    item.is_key_missing = domain_keys::is_missing(&reader.host.member, domain);
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn show_disk(
    reader: &FilteredReader,
    name: &str,
    query: &ReadQuery,
) -> Result<Item<DiskEncryption>, Problem> {
    let disk_id = disks::show(reader, name, query).await?.item.disk.id;
    let fold = reader.host.member.read(query).await?;
    let item = DiskEncryption { status: fold.state.encryption_statuses().remove(&disk_id) };
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn set_default(writer: &Writer, name: &str, by_default: bool) -> Result<WriteResponse, Problem> {
    let domain = writer.resolve_domain(name).await?;
    writer.write(StorageCommand::DomainSetEncryption { domain, by_default }.into()).await
}

pub async fn import_key(writer: &Writer, name: &str, body: DomainPassphrase) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let domain = writer.resolve_domain(name).await?;
    let key = domain_keys::encrypt_passphrase(&writer.host.member, domain, body.key.expose()).await?;
    writer.write(StorageCommand::DomainSetKey { domain, key }.into()).await
}

/// Generates the key if the domain has none, so that it can be stored elsewhere before any data depends on it.
pub async fn export_key(writer: &Writer, name: &str) -> Result<DomainPassphrase, Problem> {
    writer.require_site_admin()?;
    super::access::deny_on_witness(&writer.host)?;
    if writer.dry_run {
        return Err(Problem::new(Code::BadRequest, "the export of a key has no dry run"));
    }
    let (domain, member) = (writer.resolve_domain(name).await?, &writer.host.member);
    if !writer.current_fold().await?.state.domain_keys.contains(&domain) {
        // `DomainSetKey` would count as a confirmation, but the caller has not saved the key yet.
        let (host, key) = (member.local_host_id(), domain_keys::generate(member, domain).await?);
        let report = StorageCommand::Report { host, report: StorageReport::KeyCreated { domain, key } };
        member.propose(Actor::Host(host), None, report.into()).await?;
    }
    let key = domain_keys::fetch(member.node(), domain).await;
    let key = key.map_err(|why| Problem::new(Code::StorageFailed, why).with_reason_code())?;
    Ok(DomainPassphrase { key: SecretText::new(key) })
}
