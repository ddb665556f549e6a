//! Images that are refreshed from a URL. The leader's task is in `image_refresh`.

use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{ImageSourceCreate, ImageSourcePatch, ImageSourceView};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, SecretText};
use reqwest::Url;
use statemachine::command::{ImageSourceChange, StorageCommand};
use statemachine::names;
use statemachine::storage::{SealedUrl, SnapshotSchedule};

use super::{Reader, Writer};
use crate::power::secrets;

const URL_MAX_BYTES: usize = 4096;

fn not_found(name: &str) -> Problem {
    Problem::new(Code::NotFound, format!("image source {name} does not exist"))
        .action("see `quorate image-source list`")
}

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<ImageSourceView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: ImageSourceView::all(&fold.state) })
}

pub async fn show(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<ImageSourceView>, Problem> {
    let (fold, name) = (reader.host.member.read(query).await?, names::to_nfc(name));
    let source = fold.state.image_sources.get(&name).ok_or_else(|| not_found(&name))?;
    Ok(Item { applied_seq: fold.head.seq, item: ImageSourceView::of(&fold.state, &name, source) })
}

async fn existing_source_name(writer: &Writer, name: &str) -> Result<String, Problem> {
    writer.require_site_admin()?;
    let (fold, name) = (writer.current_fold().await?, names::to_nfc(name));
    if fold.state.image_sources.contains(&name) { Ok(name) } else { Err(not_found(&name)) }
}

/// An error never quotes the URL, which may have a password.
async fn encrypt_url(writer: &Writer, name: &str, field: &'static str, url: &SecretText) -> Result<SealedUrl, Problem> {
    let is_valid = |url: &Url| ["http", "https"].contains(&url.scheme()) && url.as_str().len() <= URL_MAX_BYTES;
    let url = Url::parse(url.expose()).ok().filter(is_valid).ok_or_else(|| {
        let message = format!("`{field}` must be an http or https URL of at most {URL_MAX_BYTES} bytes");
        Problem::new(Code::BadRequest, message).with_field(field)
    })?;
    let redacted = format!("{}{}", url.origin().ascii_serialization(), url.path());
    let sealed = secrets::encrypt_named(&writer.host.member, secrets::IMAGE_URL, name, url.into()).await?;
    Ok(SealedUrl { redacted, sealed })
}

async fn encrypt_optional_url(
    writer: &Writer,
    name: &str,
    field: &'static str,
    url: Option<SecretText>,
) -> Result<Option<SealedUrl>, Problem> {
    let Some(url) = url else { return Ok(None) };
    encrypt_url(writer, name, field, &url).await.map(Some)
}

/// The request hash omits the URLs, so another URL would pass for a retry.
fn writer_keyed_by_urls(writer: &Writer, urls: [Option<&SealedUrl>; 2]) -> Writer {
    writer.with_hash_input(&urls.map(|url| url.map_or("", |url| url.redacted.as_str())).join(" "))
}

pub async fn create(writer: &Writer, body: ImageSourceCreate) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let ImageSourceCreate { name, url, checksum_url, storage, every_minutes, keep } = body;
    let (name, schedule) = (names::to_nfc(&name), SnapshotSchedule { every_minutes, keep });
    let url = encrypt_url(writer, &name, "url", &url).await?;
    let checksum_url = encrypt_optional_url(writer, &name, "checksum_url", checksum_url).await?;
    let writer = writer_keyed_by_urls(writer, [Some(&url), checksum_url.as_ref()]);
    let command = |domain| StorageCommand::ImageSourceCreate { name, url, checksum_url, domain, schedule };
    writer.write_on_domain(storage.as_deref(), command).await
}

pub async fn change(writer: &Writer, name: &str, patch: ImageSourcePatch) -> Result<WriteResponse, Problem> {
    let name = existing_source_name(writer, name).await?;
    let ImageSourcePatch { url, checksum_url, remove_checksum_url, storage, every_minutes, keep } = patch;
    if remove_checksum_url && checksum_url.is_some() {
        return Err(Problem::new(Code::BadRequest, "`remove_checksum_url` excludes `checksum_url`; omit one"));
    }
    let url = encrypt_optional_url(writer, &name, "url", url).await?;
    let checksum_url = encrypt_optional_url(writer, &name, "checksum_url", checksum_url).await?;
    let writer = writer_keyed_by_urls(writer, [url.as_ref(), checksum_url.as_ref()]);
    let domain = writer.resolve_optional_domain(storage.as_deref()).await?;
    let change = ImageSourceChange { url, checksum_url, remove_checksum_url, domain, every_minutes, keep };
    writer.write(StorageCommand::ImageSourceChange { name, change }.into()).await
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(StorageCommand::ImageSourceRemove { name: existing_source_name(writer, name).await? }.into()).await
}

pub async fn refresh(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(StorageCommand::ImageRefreshRequest { name: existing_source_name(writer, name).await? }.into()).await
}
