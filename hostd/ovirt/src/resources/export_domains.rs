//! Export domains. Each is a backup repository that an annotation of the site marks (ADR 85).

use hostd_api::backup::RepositoryView;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statemachine::DataCenterId;
use statemachine::backup::RepositoryLocation;
use statemachine::storage::DomainPlace;

use super::{data_centers, storage_domains};
use crate::call::{Call, with_prefix};
use crate::site::{if_visible, percent_encoded, uuid_from_name};
use crate::wire::Tree;
use crate::{Fault, Result};

/// Followed by the name of the repository.
const KEY_PREFIX: &str = "ovirt/export_domain/";

/// Every host can use a repository, so this restricts only the requests of this API.
#[derive(Default, Serialize, Deserialize)]
struct Attachment {
    data_center: Option<DataCenterId>,
    is_in_maintenance: bool,
}

pub(super) fn is_export(domain: &Value) -> bool {
    domain["type"] == "export"
}

/// The path of the repository of an export domain in `/v1`.
pub(super) fn path(domain: &Value) -> String {
    format!("repositories/{}", percent_encoded(domain.text("name")))
}

fn id(name: &str) -> String {
    uuid_from_name(format!("export_domain/{name}"))
}

fn to_domain_place(location: &RepositoryLocation) -> Option<DomainPlace> {
    match location.clone() {
        RepositoryLocation::Directory { path } => Some(DomainPlace::Shared { path }),
        RepositoryLocation::Nfs { export, version } => Some(DomainPlace::Nfs { export, version }),
        RepositoryLocation::S3 { .. } => None,
    }
}

pub(super) async fn list(call: &Call) -> Result<Vec<Value>> {
    let annotations = call.site_annotations().await?;
    let records: Vec<_> = with_prefix(&annotations, KEY_PREFIX).collect();
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let repositories = if_visible(call.read_list::<RepositoryView>("repositories").await)?.unwrap_or_default();
    let data_centers = data_centers::views(call).await?;
    let render = |(name, text): (&str, &str)| {
        let repository = repositories.iter().find(|it| it.name == name)?;
        let attachment: Attachment = serde_json::from_str(text).ok()?;
        let owner = data_centers.iter().find(|it| Some(it.id) == attachment.data_center);
        let status = match owner {
            None => "unattached",
            Some(_) if attachment.is_in_maintenance => "maintenance",
            Some(_) => "active",
        };
        let is_healthy = repository.error.is_none() && repository.damaged_backups == 0;
        Some(json!({
            "id": id(name), "name": name, "type": "export", "status": status, "storage_format": "v1",
            "storage": storage_domains::render_storage(&to_domain_place(&repository.location)?), "used": repository.stored_bytes,
            "external_status": if is_healthy { "ok" } else { "error" },
            "data_centers": {"data_center": owner.map(|it| [call.data_center_reference(it.id)])},
            "_data_center": owner.map(|it| &it.name),
        }))
    };
    Ok(records.into_iter().filter_map(render).collect())
}

async fn save_attachment(call: &Call, name: &str, attachment: Attachment) -> Result {
    call.annotate_site(json!({format!("{KEY_PREFIX}{name}"): json!(attachment).to_string()})).await
}

/// A repository with this name and place is used as it is. That is how another site's export domain is attached.
pub(super) async fn add(call: &Call, name: &str, requested_place: DomainPlace) -> Result<String> {
    let location = match &requested_place {
        DomainPlace::Shared { path } => json!({"directory": path}),
        DomainPlace::Nfs { export, version } => json!({"nfs": {"export": export, "version": version}}),
        _ => return Err(call.input.invalid("storage/type", "must be `nfs` or `posixfs` for an export domain")),
    };
    let name = statemachine::names::to_nfc(name);
    match call.read_list::<RepositoryView>("repositories").await?.iter().find(|it| it.name == name) {
        Some(existing) if to_domain_place(&existing.location) == Some(requested_place) => {}
        Some(_) => return Err(Fault::conflict(format!("the backup repository {name} exists; choose another name"))),
        None => {
            call.post("repositories", location.merged(json!({"name": name}))).await?;
            // An export domain moves between sites, so it must not get the secrets of this one.
            let path = format!("repositories/{}", percent_encoded(&name));
            if let Err(fault) = call.patch(&path, json!({"site_backup": false})).await {
                return Err(call.undo_creation(&path, fault).await);
            }
        }
    }
    save_attachment(call, &name, Attachment::default()).await.map(|()| id(&name))
}

/// The recovery key leaves the site with the repository, so the exports would be lost unless someone has a copy.
pub(super) async fn remove(call: &Call) -> Result {
    let (name, is_destroyed) = (call.item.text("name"), call.input.is_set("?destroy")?);
    let repositories = call.read_list::<RepositoryView>("repositories").await?;
    if !is_destroyed && call.item["status"] != "unattached" {
        return Err(Fault::conflict(format!("the export domain {name} is attached; detach it first")));
    }
    if !is_destroyed
        && repositories.iter().any(|it| it.name == name && !it.key_confirmed)
        && !call.read_list::<Value>(&format!("{}/ledger", path(&call.item))).await?.is_empty()
    {
        return Err(Fault::conflict(format!(
            "the exports in {name} cannot be read without its recovery key; store and confirm the key first \
             (`quorate backup repository key {name}`), or set `destroy`"
        )));
    }
    call.delete(&path(&call.item)).await?;
    call.annotate_site(json!({format!("{KEY_PREFIX}{name}"): ""})).await
}

/// `phase` is one of `/v1`'s for a storage domain.
pub(super) async fn set_phase(call: &Call, phase: &str) -> Result {
    let owner = data_centers::views(call).await?.iter().find(|it| it.name == call.parent.key()).map(|it| it.id);
    let attachment =
        Attachment { data_center: owner.filter(|_| phase != "detached"), is_in_maintenance: phase == "maintenance" };
    save_attachment(call, call.item.text("name"), attachment).await
}
