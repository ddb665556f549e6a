//! The objects whose data `apply` copies: templates, ISO images and unattached disks.

use std::time::Duration;

use ovirt::Tree;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::vm::parse_uuid;
use super::{Applier, UNCHANGED};
use crate::copy::{cancel_overwrite, copy_unused_disk};
use crate::error::if_found;
use crate::inventory::{items, put};
use crate::plan::draft::{Creation, Draft, VmRequests};
use crate::plan::site::ImportMark;
use crate::plan::{digest, staging_id};
use crate::target::POLL_INTERVAL;
use crate::{Error, Result, Source};

/// The id of a deleted disk is taken until its volumes are removed.
const DELETION_TIMEOUT: Duration = Duration::from_secs(300);

impl<S: Source> Applier<'_, S> {
    /// Creates an empty disk unless it exists, and waits until no job locks it. Returns whether it is new.
    pub(super) async fn create_disk_if_missing(&self, body: &Value) -> Result<bool> {
        let id = parse_uuid(body.id())?;
        let is_new = if_found(self.target.disk(id).await)?.is_none();
        match is_new {
            true => self.post_disk(body).await?,
            // That of an importer that was killed would never end.
            false => cancel_overwrite(self.target, id).await?,
        }
        if let Some(job) = self.target.disk(id).await?.job {
            self.target.wait_for_job_success(job.0).await?;
        }
        Ok(is_new)
    }

    async fn post_disk(&self, body: &Value) -> Result {
        let (start, mut is_first_conflict) = (Instant::now(), true);
        loop {
            let Err(error) = self.target.ovirt_request("POST", "disks", body).await else { return Ok(()) };
            // A parallel request can take the name, because the disks of a template's VMs have one alias.
            let is_name_conflict = error.status() == 409 && std::mem::take(&mut is_first_conflict);
            let is_being_deleted = error.to_string().contains("deleted disk") && start.elapsed() < DELETION_TIMEOUT;
            if !is_name_conflict && !is_being_deleted {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The data is copied once. A later change on the source has no effect here.
    pub(super) async fn create_disk(&self, draft: &Draft, creation: &Creation) -> Result<&'static str> {
        let (id, name) = (&draft.object.id, &draft.object.name);
        if creation.digest.is_some() {
            self.bind_id(draft, id);
            return Ok(UNCHANGED);
        }
        let (disk, body) = (parse_uuid(id)?, self.resolve_placeholders(&creation.body)?);
        if let Some(partial_disk) = if_found(self.target.disk(disk).await)? {
            if creation.existing_id.is_none() || !partial_disk.vms.is_empty() {
                return Err(Error::failed(
                    "a disk with its id is in use here; detach or delete it, and run plan again",
                ));
            }
            // The source may have grown since.
            cancel_overwrite(self.target, disk).await?;
            self.target.ovirt_request("DELETE", &format!("disks/{id}"), &Value::Null).await?;
        }
        self.set_mark(draft, Some(ImportMark::Creating { name: name.clone() })).await?;
        self.create_disk_if_missing(&body).await?;
        copy_unused_disk(self.source, self.target, self.reporter, name, disk, disk).await?;
        self.complete_creation(draft, id, true, digest(id)).await.map(|()| "created")
    }

    /// A template cannot change, so only what follows its creation is repeated.
    pub(super) async fn create_template(
        &self,
        draft: &Draft,
        creation: &Creation,
        staging_vm: &VmRequests,
    ) -> Result<&'static str> {
        let digest = digest(&json!(draft.requests).to_string());
        if let (Some(id), Some(stored_digest)) = (&creation.existing_id, &creation.digest) {
            self.bind_id(draft, id);
            return match *stored_digest == digest {
                true => Ok(UNCHANGED),
                false => self.complete_creation(draft, id, creation.adopts_source_id, digest).await.map(|()| "updated"),
            };
        }
        let vm = staging_id(&draft.object.id);
        let id = match &creation.existing_id {
            Some(id) => id.clone(),
            None => {
                self.remove_staging_vm(&vm, staging_vm).await?;
                let created = self.create_from_staging_vm(draft, &vm, creation, staging_vm).await;
                if created.is_err() {
                    // The next run tries again, and the first error is the one to report.
                    let _ = self.remove_staging_vm(&vm, staging_vm).await;
                }
                created?
            }
        };
        let path = format!("templates/{id}");
        while self.get(&path).await?["status"] == "locked" {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.remove_staging_vm(&vm, staging_vm).await?;
        if creation.existing_id.is_some() {
            // The run that was killed may not have stored them.
            self.target.ovirt_request("PUT", &path, &self.resolve_placeholders(&creation.body)?).await?;
        }
        let copies = items(self.get(&format!("{path}/diskattachments")).await?);
        for (copy, (original, _)) in copies.iter().zip(&staging_vm.disks) {
            self.set_alias("disk", copy.id(), original.id()).await?;
        }
        self.complete_creation(draft, &id, creation.adopts_source_id, digest).await.map(|()| "created")
    }

    /// Returns the id of the template.
    async fn create_from_staging_vm(
        &self,
        draft: &Draft,
        vm: &str,
        creation: &Creation,
        staging_vm: &VmRequests,
    ) -> Result<String> {
        let mut requests =
            VmRequests { body: staging_vm.body.clone(), devices: staging_vm.devices.clone(), ..Default::default() };
        // The disks have their data before any VM could be started from them.
        for (mut disk, mut attachment) in staging_vm.disks.clone() {
            let (original, id) = (parse_uuid(disk.id())?, staging_id(disk.id()));
            put(&mut disk, "id", &*id);
            put(&mut attachment, "disk/id", &*id);
            self.create_disk_if_missing(&self.resolve_placeholders(&disk)?).await?;
            copy_unused_disk(self.source, self.target, self.reporter, &draft.object.name, original, parse_uuid(&id)?)
                .await?;
            requests.disks.push((disk, attachment));
        }
        self.define_vm(vm, &requests, false).await?;
        let body = self.resolve_placeholders(&creation.body)?.merged(json!({"vm": {"id": vm}}));
        self.post_marked(draft, "templates", &body).await
    }

    async fn remove_staging_vm(&self, vm: &str, staging_vm: &VmRequests) -> Result {
        if_found(self.target.ovirt_request("DELETE", &format!("vms/{vm}"), &Value::Null).await)?;
        for (disk, _) in &staging_vm.disks {
            let id = parse_uuid(&staging_id(disk.id()))?;
            if if_found(self.target.disk(id).await)?.is_some() {
                cancel_overwrite(self.target, id).await?;
                self.target.ovirt_request("DELETE", &format!("disks/{id}"), &Value::Null).await?;
            }
        }
        Ok(())
    }
}
