//! Creates a VM, or updates one that is before its cutover.

use hostd_api::routes;
use hostd_api::site_import::VmImportPhase;
use ovirt::Tree;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{Applier, UNCHANGED, annotation, target_error};
use crate::error::if_found;
use crate::inventory::{items, put, take};
use crate::plan::digest;
use crate::plan::draft::{Draft, VmRequests};
use crate::plan::site::annotations;
use crate::record::{self, ImportRecord, ImportedLun};
use crate::{Error, Result, Source};

/// The VM's annotation with the digest of the requests that have been sent for it.
const DIGEST_ANNOTATION: &str = "import/digest";

pub(super) fn parse_uuid(id: &str) -> Result<Uuid> {
    id.parse().map_err(|_| Error::failed(format!("the source's id {id} is not a UUID")))
}

impl<S: Source> Applier<'_, S> {
    pub(super) async fn write_vm(&self, draft: &Draft, requests: &VmRequests) -> Result<&'static str> {
        let (id, vm) = (&draft.object.id, parse_uuid(&draft.object.id)?);
        let digest = digest(&json!([requests, draft.requests]).to_string());
        let (record, existing_vm) = (ImportRecord::load(self.target, vm).await?, if_found(self.target.vm(vm).await)?);
        let (mut disks, mut missing_disks) = (Vec::new(), Vec::new());
        for (disk, _) in &requests.disks {
            let disk = parse_uuid(disk.id())?;
            disks.push(disk);
            missing_disks.extend(if_found(self.target.disk(disk).await)?.is_none().then_some(disk));
        }
        match record.as_ref().map(|it| it.phase) {
            None if existing_vm.is_some() => {
                return Err(Error::failed("a VM with its id has appeared here; run plan again"));
            }
            None | Some(VmImportPhase::Creating) => {}
            Some(VmImportPhase::Copying) => {
                let is_complete = existing_vm.is_some() && missing_disks.is_empty();
                if is_complete
                    && annotations(self.target, &format!("vm/{id}")).await?.get(DIGEST_ANNOTATION) == Some(&digest)
                {
                    self.bind_id(draft, id);
                    return Ok(UNCHANGED);
                }
            }
            Some(_) => return Err(Error::failed("its cutover has begun meanwhile; run apply again")),
        }
        self.reporter.report_activity(&draft.object.name, "creating", 0, 0);
        let luns = requests.luns.iter().map(|lun| ImportedLun {
            wwid: lun.wwid.to_ascii_lowercase(),
            is_shareable: lun.disk["shareable"] == true,
        });
        let name = requests.body.text("name");
        record::begin_creation(self.source, self.target, vm, name, &disks, &missing_disks, luns.collect()).await?;
        self.bind_id(draft, id);
        let removed_disks = record.iter().flat_map(|it| it.progress.disks.keys()).filter(|it| !disks.contains(it));
        let write_result = async {
            for disk in removed_disks {
                self.remove_disk(id, *disk).await?;
            }
            self.define_vm(id, requests, existing_vm.is_some()).await?;
            if let Some(template) = &requests.template {
                let template = self.resolved_id(template)?;
                ovirt::set_origin_template(&self.target.site(), id, &template).await.map_err(target_error)?;
            }
            self.send_all("", &draft.requests).await?;
            self.target
                .client
                .call(routes::vms_annotations_set_on_vm(id, &annotation(DIGEST_ANNOTATION, &digest)))
                .await?;
            record::complete_creation(self.target, vm, &requests.definition, &disks, requests.enables_tracking).await
        };
        write_result.await.inspect_err(|_| drop(self.ids_by_placeholder.borrow_mut().remove(&draft.placeholder())))?;
        Ok(if record.is_some_and(|it| !it.progress.definition_digest.is_empty()) { "updated" } else { "created" })
    }

    /// Removes the copy of a disk that the VM no longer has on the source.
    async fn remove_disk(&self, vm: &str, disk: Uuid) -> Result {
        if if_found(self.target.disk(disk).await)?.is_none() {
            return Ok(());
        }
        let path = format!("vms/{vm}/diskattachments/{disk}");
        if_found(self.target.ovirt_request("DELETE", &path, &Value::Null).await)?;
        let is_shared = |it: &ImportRecord| it.vm.to_string() != vm && it.progress.disks.contains_key(&disk);
        if !ImportRecord::load_all(self.target).await?.iter().any(is_shared) {
            crate::copy::cancel_overwrite(self.target, disk).await?;
            self.target.ovirt_request("DELETE", &format!("disks/{disk}"), &Value::Null).await?;
        }
        Ok(())
    }

    /// Detaches the direct LUNs that the VM no longer has on the source, which may have given them to another VM.
    async fn detach_former_luns(&self, path: &str, attached: &[Value], requests: &VmRequests) -> Result {
        let desired = requests.attachments();
        for disk_id in attached.iter().map(Tree::id).filter(|id| desired.iter().all(|(disk, _)| disk.id() != *id)) {
            if if_found(self.get(&format!("disks/{disk_id}")).await)?.is_some_and(|it| it["storage_type"] == "lun") {
                self.target.ovirt_request("DELETE", &format!("{path}/{disk_id}"), &Value::Null).await?;
            }
        }
        Ok(())
    }

    async fn define_lun(&self, lun: &Value) -> Result {
        let path = format!("disks/{}", lun.id());
        match if_found(self.get(&path).await)? {
            Some(_) => self.target.ovirt_request("PUT", &path, lun).await.map(drop),
            None => self.target.ovirt_request("POST", "disks", lun).await.map(drop),
        }
    }

    async fn define_image(&self, disk: &Value) -> Result {
        let mut disk = self.resolve_placeholders(disk)?;
        if !self.create_disk_if_missing(&disk).await? {
            let id = take(&mut disk, "id");
            ["storage_domains", "format", "sparse"].iter().for_each(|path| drop(take(&mut disk, path)));
            self.target.ovirt_request("PUT", &format!("disks/{}", id.as_str().unwrap_or_default()), &disk).await?;
        }
        Ok(())
    }

    /// Gives the VM `id` its settings and devices. The disks that it lacks are created empty.
    pub(super) async fn define_vm(&self, id: &str, requests: &VmRequests, exists: bool) -> Result {
        let (path, mut body) = (format!("vms/{id}"), self.resolve_placeholders(&requests.body)?);
        // It can name NICs.
        let initialization = take(&mut body, "initialization");
        if exists {
            // An update merges the element, so the former settings are cleared first.
            put(&mut body, "initialization", json!({}));
            self.target.ovirt_request("PUT", &path, &body).await?;
        } else {
            put(&mut body, "id", id);
            self.target.ovirt_request("POST", "vms", &body).await?;
        }
        let attachments = format!("{path}/diskattachments");
        let attached = if exists { items(self.get(&attachments).await?) } else { Vec::new() };
        self.detach_former_luns(&attachments, &attached, requests).await?;
        for (disk, attachment) in requests.attachments() {
            match disk["lun_storage"].is_null() {
                true => self.define_image(disk).await?,
                false => self.define_lun(disk).await?,
            }
            match attached.iter().find(|it| it.id() == attachment.text("disk/id")) {
                Some(it) => self.target.ovirt_request("PUT", &format!("{attachments}/{}", it.id()), attachment).await?,
                None => self.target.ovirt_request("POST", &attachments, attachment).await?,
            };
        }
        self.send_all(&format!("{path}/"), &requests.devices).await?;
        if initialization.is_object() {
            let body = json!({"initialization": initialization, "os": {"type": body.at("os/type")}});
            self.target.ovirt_request("PUT", &path, &body).await?;
        }
        Ok(())
    }
}
