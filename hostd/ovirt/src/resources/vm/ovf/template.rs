//! Creates a template from an OVF. Quorate makes templates from VMs, so a temporary VM holds the uploaded disks.

use hostd_api::storage::TemplateView;
use serde_json::{Value, json};

use super::read::{create, post, read_definition_and_copy_flag};
use crate::call::{Call, JOB_FINISH_TIMEOUT, without_nulls};
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Fault, Result};

/// The elements of the request override those of the OVF. After a failure the disks stay, so it can be repeated.
pub(in crate::resources) async fn add_template(call: Call) -> Result<String> {
    let (mut definition, _) = read_definition_and_copy_flag(&call)?;
    let mut disks = Vec::new();
    for id in definition.disks.iter().map(|it| it["disk"].id()) {
        // Unlike a VM, a template cannot get a disk later.
        let disk = if_visible(call.lookup("disks", id).await)?;
        if disk.is_none_or(|it| it["_vm_count"] != 0 || it["shareable"] == true || !it["_template"].is_null()) {
            return Err(Fault::conflict(format!(
                "disk {id} of the OVF is missing, shareable or in use; upload it first"
            )));
        }
        disks.push(id.to_owned());
    }
    // A template has only the active disks of its VM.
    definition.disks.iter_mut().for_each(|it| it["active"] = true.into());
    let mut template_elements = json!({});
    for name in ["id", "name", "description", "comment", "delete_protected"] {
        template_elements[name] = definition.vm[name].take();
    }
    let cluster = call.required_reference("cluster", "clusters").await?;
    let mut body = template_elements.merged(without_nulls(call.input.take_all()));
    let name = format!("ovf-template-{:.8}", call.backend.new_id().to_string());
    let vm = create(&call, definition, true, json!({"name": name, "cluster": {"id": cluster.id()}})).await?;
    body["vm"] = json!({"id": vm});
    let id = match create_template_and_wait(&call, body).await {
        Ok(id) => id,
        Err(fault) => return Err(call.undo_creation(&format!("vms/{vm}"), fault).await),
    };
    for path in std::iter::once(format!("vms/{vm}")).chain(disks.iter().map(|id| format!("disks/{id}"))) {
        let with_context = |it: Fault| Fault { detail: format!("template {id} was created, but: {}", it.detail), ..it };
        call.delete(&path).await.map_err(with_context)?;
    }
    Ok(id)
}

/// Returns when the template no longer needs the disks of its VM.
async fn create_template_and_wait(call: &Call, body: Value) -> Result<String> {
    let (shown_id, mut remaining_wait) = (post(call, "templates", body).await?, JOB_FINISH_TIMEOUT);
    let id = call.aliases().await?.native_id("template", &shown_id).to_owned();
    loop {
        match call.read_list::<TemplateView>("templates").await?.iter().find(|it| it.id.to_string() == id) {
            Some(template) if template.ready => return Ok(id),
            Some(_) if call.sleep_if_time_remains(&mut remaining_wait).await => {}
            Some(_) => {
                return Err(Fault::new(504, format!("template {shown_id} is still locked; see `quorate job list`")));
            }
            None => return Err(Fault::conflict("the disks could not be copied; see `quorate job list`")),
        }
    }
}
