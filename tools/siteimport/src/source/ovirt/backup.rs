//! A capture is a backup of the engine.

use std::time::Duration;

use ovirt::Tree;
use reqwest::Method;
use serde_json::Value;
use uuid::Uuid;

use super::connection::Connection;
use super::{id_of, poll};
use crate::error::if_found;
use crate::source::Capture;
use crate::{Error, Result};

/// From version 4.5 on, a backup takes a snapshot and merges it at the end.
const PHASE_TIMEOUT: Duration = Duration::from_secs(3600);

async fn is_checkpoint_usable(connection: &Connection, vm: Uuid, checkpoint: Uuid) -> Result<bool> {
    let checkpoints = connection.get(&format!("vms/{vm}/checkpoints")).await?;
    let entry = checkpoints["checkpoint"].elements().iter().find(|it| it.id() == checkpoint.to_string());
    Ok(entry.is_some_and(|it| it.text("state") != "invalid"))
}

/// Before version 4.5, the engine replaces the id of a new backup with its own.
fn description(id: Uuid) -> String {
    format!("Import to Quorate {id}")
}

async fn find(connection: &Connection, vm: Uuid, id: Uuid) -> Result<Option<Value>> {
    let backups = if_found(connection.get(&format!("vms/{vm}/backups")).await)?.unwrap_or_default();
    Ok(backups["backup"].elements().iter().find(|it| it["description"] == description(id)).cloned())
}

pub(super) async fn begin(
    connection: &Connection,
    vm: Uuid,
    id: Uuid,
    disks: &[Uuid],
    since: Option<&str>,
) -> Result<Capture> {
    let since = match since.and_then(|it| it.parse().ok()) {
        Some(checkpoint) if is_checkpoint_usable(connection, vm, checkpoint).await? => Some(checkpoint),
        _ => None,
    };
    let disks: String = disks.iter().map(|id| format!("<disk id=\"{id}\"/>")).collect();
    let from_checkpoint = since.map(|id| format!("<from_checkpoint_id>{id}</from_checkpoint_id>")).unwrap_or_default();
    let description = format!("<description>{}</description>", description(id));
    let body = format!("<backup id=\"{id}\">{description}<disks>{disks}</disks>{from_checkpoint}</backup>");
    let backups = format!("vms/{vm}/backups");
    // A lost response must not make the retry wait for its own backup.
    let created = match connection.send_once(&Method::POST, &backups, &body).await {
        Ok(created) => created,
        Err(error) => match find(connection, vm, id).await? {
            Some(created) if created["phase"] == "failed" => return Err(error),
            Some(created) => created,
            None => connection.send(Method::POST, &backups, &body).await?,
        },
    };
    let id = id_of(&created)?;
    let path = format!("{backups}/{id}");
    let backup: Value = poll(PHASE_TIMEOUT, &format!("the start of backup {id}"), async || {
        match if_found(connection.get(&path).await)? {
            Some(backup) if backup.text("phase") == "ready" => Ok(Some(backup)),
            Some(backup) if !["failed", "succeeded"].contains(&backup.text("phase")) => Ok(None),
            _ => Err(Error::failed(format!("backup {id} has failed on the engine; see its events"))),
        }
    })
    .await?;
    let backup_disks = connection.get(&format!("{path}/disks")).await?;
    let incremental =
        backup_disks["disk"].elements().iter().filter(|it| since.is_some() && it["backup_mode"] == "incremental");
    Ok(Capture {
        handle: id.to_string(),
        checkpoint: Some(backup.text("to_checkpoint_id").to_owned()).filter(|id| !id.is_empty()),
        incremental_disks: incremental.map(id_of).collect::<Result<_>>()?,
    })
}

/// Touches only the backup `id`, and never one of a backup tool.
pub(super) async fn end(connection: &Connection, vm: Uuid, id: Uuid) -> Result {
    let Some(id) = find(connection, vm, id).await?.as_ref().map(id_of).transpose()? else { return Ok(()) };
    let (path, mut is_finalize_requested) = (format!("vms/{vm}/backups/{id}"), false);
    poll(PHASE_TIMEOUT, &format!("the end of backup {id}"), async || {
        let Some(backup) = if_found(connection.get(&path).await)? else { return Ok(Some(())) };
        match backup.text("phase") {
            "succeeded" | "failed" => return Ok(Some(())),
            "ready" if !is_finalize_requested => {
                // This waits for the expiry of a transfer that a killed importer has not recorded.
                connection.send(Method::POST, &format!("{path}/finalize"), "<action/>").await?;
                is_finalize_requested = true;
            }
            _ => {}
        }
        Ok(None)
    })
    .await
}
