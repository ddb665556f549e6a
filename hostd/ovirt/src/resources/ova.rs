//! OVA files on a host. The backend reads and writes them. A template goes through a temporary VM.

use std::sync::Arc;

use serde_json::{Value, json};

use super::vm::{self, Vm};
use super::{ZERO_ID, dns_label, external_events, storage_domains};
use crate::call::{Call, JOB_FINISH_TIMEOUT};
use crate::collection::Collection;
use crate::input::Input;
use crate::site::{OvaTask, if_visible};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const WARNING_BYTES_MAX: usize = 3000;
const NAME_STEM_CHARS_MAX: usize = 32;
const NAME_SUFFIX_CHARS: usize = 8;

/// The key of the import in the cache of its request.
const COMPLETED_CACHE_KEY: &str = "completed imports";

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("externalvmimports", "external_vm_import", list).on_add(import_vm),
        Collection::new("externaltemplateimports", "external_template_import", list).on_add(import_template),
    ]
}

/// An import ends with its request, so no other request sees it.
async fn list(call: Call) -> Result<Vec<Value>> {
    Ok(Vec::clone(&*call.cached(COMPLETED_CACHE_KEY, async { Ok(Vec::new()) }).await?))
}

async fn record_completed_import(call: &Call, import: Value) -> Result<String> {
    let id = call.backend.new_id().to_string();
    call.cached(COMPLETED_CACHE_KEY, async { Ok(vec![import.merged(json!({"id": id}))]) }).await?;
    Ok(id)
}

/// Consumes `host`, and returns it. By default it is the host that serves the request.
async fn require_local_host(call: &Call) -> Result<Value> {
    let requested_host = call.optional_reference("host", "hosts").await?;
    let local_host = call.lookup("hosts", call.host_reference(call.environment.host).id()).await?;
    match requested_host.filter(|host| host.id() != local_host.id()) {
        None => Ok(local_host),
        Some(other_host) => Err(Fault::conflict(format!(
            "host {0} serves this request, and cannot use the files of host {1}; name {0}, or send the request to {1}",
            local_host.text("name"),
            other_host.text("name")
        ))),
    }
}

async fn run_task(call: &Call, task: OvaTask) -> Result<String> {
    call.reject_unread_input()?;
    let result = call.backend.run_ova_task(task).await;
    call.clear_cache();
    result
}

async fn log_warnings(call: &Call, subject: String, warnings: &str) -> Result {
    let words: Vec<_> = warnings.split(|it: char| it.is_whitespace() || it.is_control()).collect();
    let text = words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    match text.is_empty() {
        true => Ok(()),
        false => {
            external_events::record_warning(
                call,
                format!("{subject}: {}", &text[..text.floor_char_boundary(WARNING_BYTES_MAX)]),
            )
            .await
        }
    }
}

/// Consumes the directory and the file name, and checks them.
async fn read_destination(call: &Call) -> Result<(String, String)> {
    let directory = call.input.required("directory")?;
    let filename = call.input.trimmed_text("filename")?.unwrap_or_else(|| format!("{}.ova", call.item.text("name")));
    // An OVA never has snapshots, and never replaces a file.
    call.input.ignore_elements(&["discard_snapshots", "exclusive"]);
    run_task(call, OvaTask::CheckExport { directory: directory.clone(), filename: filename.clone() }).await?;
    Ok((directory, filename))
}

async fn export(call: &Call, vm: &str, (directory, filename): (String, String)) -> Result {
    let warnings = run_task(call, OvaTask::Export { vm: vm.to_owned(), directory, filename }).await?;
    log_warnings(call, format!("{} was exported as an OVA", call.item.text("name")), &warnings).await
}

pub(super) async fn export_vm(call: Call) -> Result {
    require_local_host(&call).await?;
    let destination = read_destination(&call).await?;
    export(&call, &Vm::load(&call, call.item.id()).await?.id.to_string(), destination).await
}

pub(super) async fn export_template(call: Call) -> Result {
    if call.item.id() == ZERO_ID {
        return Err(Fault::conflict("the template Blank cannot be exported; every site has it"));
    }
    let host = require_local_host(&call).await?;
    let destination = read_destination(&call).await?;
    let cluster = if call.item["cluster"].is_null() { &host["cluster"] } else { &call.item["cluster"] };
    let name = temporary_vm_name(&call, call.item.text("name"));
    let body = json!({"name": name, "cluster": {"id": cluster.id()}, "template": {"id": call.item.id()}});
    let exported = async {
        let vm = add_to_collection(&call, "vms", body).await?;
        wait_until_unlocked(&call, "vms", &vm).await?;
        export(&call, &vm, destination).await
    };
    delete_temporary_vm(&call, &name, exported.await).await
}

/// What both kinds of import have.
struct ImportSource {
    url: String,
    cluster: Value,
    domain: Option<Value>,
    host: Value,
}

impl ImportSource {
    async fn read(call: &Call) -> Result<ImportSource> {
        let url = call.input.required("url")?;
        if !url.starts_with("ova:///") {
            let reason = "must be ova:///PATH, because Quorate connects to no other hypervisor; export an OVA there, or \
                       run `quorate import`";
            return Err(call.input.invalid("url", reason));
        }
        call.input.ignore_elements(&["id"]);
        let (host, cluster) = (require_local_host(call).await?, call.required_reference("cluster", "clusters").await?);
        Ok(ImportSource {
            url,
            cluster,
            domain: call.optional_reference("storage_domain", "storagedomains").await?,
            host,
        })
    }

    /// Returns the warnings.
    async fn import_as(&self, call: &Call, name: &str) -> Result<String> {
        let storage =
            self.domain.as_ref().map(|it| storage_domains::require_data_domain(&call.input, "storage_domain", it));
        let task = OvaTask::Import {
            path: self.url["ova://".len()..].to_owned(),
            name: name.to_owned(),
            cluster: self.cluster.key().to_owned(),
            storage: storage.transpose()?,
        };
        run_task(call, task).await
    }

    fn render(&self) -> Value {
        json!({
            "url": self.url, "cluster": reference("clusters", self.cluster.id()),
            "host": reference("hosts", self.host.id()),
            "storage_domain": self.domain.as_ref().map(|it| reference("storagedomains", it.id())),
        })
    }
}

async fn import_vm(call: Call) -> Result<String> {
    let (source, input) = (ImportSource::read(&call).await?, &call.input);
    let original_name = input.trimmed_text("name")?;
    let name = input.trimmed_text("vm/name")?.or(original_name).ok_or_else(|| input.missing("name"))?;
    // The URL selects the source, and a guest is not converted.
    input.ignore_elements(&["provider", "username", "password", "sparse", "drivers_iso"]);
    vm::require_distinct_name(&call, &name, "").await?;
    let warnings = source.import_as(&call, &name).await?;
    let vm = Vm::load(&call, &name).await?.id.to_string();
    log_warnings(&call, format!("VM {name} was imported"), &warnings).await?;
    external_events::record_vm_import(&call, &vm, &name).await?;
    let vm = reference("vms", vm).merged(json!({"name": name}));
    record_completed_import(&call, source.render().merged(json!({"name": name, "vm": vm}))).await
}

async fn import_template(call: Call) -> Result<String> {
    let (source, name) = (ImportSource::read(&call).await?, call.input.required("template/name")?);
    // The template always gets a new id.
    call.input.ignore_elements(&["clone"]);
    if !call.items_where("templates", |it| it["name"] == name || it.key() == name).await?.is_empty() {
        return Err(Fault::conflict(format!("template {name} exists; choose another name")));
    }
    let vm = temporary_vm_name(&call, &name);
    let imported = async {
        let warnings = source.import_as(&call, &vm).await?;
        let id = add_to_collection(&call, "templates", json!({"name": name, "vm": {"name": vm}})).await?;
        wait_until_unlocked(&call, "templates", &id).await?;
        log_warnings(&call, format!("Template {name} was imported through VM {vm}"), &warnings).await.map(|()| id)
    };
    let id = delete_temporary_vm(&call, &vm, imported.await).await?;
    let template = reference("templates", id).merged(json!({"name": name}));
    record_completed_import(&call, source.render().merged(json!({"template": template}))).await
}

fn temporary_vm_name(call: &Call, template: &str) -> String {
    let stem: String = dns_label(template).chars().take(NAME_STEM_CHARS_MAX).collect();
    format!("ova-{stem}-{}", &call.backend.new_id().to_string()[..NAME_SUFFIX_CHARS])
}

/// Like a `POST` to a top-level collection.
async fn add_to_collection(call: &Call, collection: &str, body: Value) -> Result<String> {
    let mut inner_call = Call::new(call, collection, Arc::default())?;
    inner_call.input = Input::for_type(inner_call.collection.singular, body);
    let handler =
        inner_call.collection.add.as_ref().ok_or_else(|| Fault::new(500, format!("{collection} has no POST")))?;
    handler(inner_call).await
}

async fn wait_until_unlocked(call: &Call, collection: &str, id: &str) -> Result {
    let mut remaining_wait = JOB_FINISH_TIMEOUT;
    loop {
        let item = if_visible(call.lookup(collection, id).await)?;
        let item = item.ok_or_else(|| Fault::conflict("copying the disks has failed; see `quorate job list`"))?;
        if !item.text("status").ends_with("locked") {
            return Ok(());
        }
        if !call.sleep_if_time_remains(&mut remaining_wait).await {
            return Err(Fault::new(504, format!("{} is still locked; see `quorate job list`", item.text("name"))));
        }
    }
}

/// Deletes the VM `name` if it exists, whatever the `result` of its use.
async fn delete_temporary_vm<T>(call: &Call, name: &str, result: Result<T>) -> Result<T> {
    let deletion = async {
        let Some(vm) = if_visible(Vm::load(call, name).await)? else { return Ok(()) };
        let vms = Call::new(call, "vms", Arc::default())?;
        let remove = vms.collection.remove.as_ref().ok_or_else(|| Fault::new(500, "vms has no DELETE"))?;
        remove(vms.with_item(json!({"id": vm.id}))).await
    };
    let Err(delete_fault) = deletion.await else { return result };
    let outcome = result.err().map_or("the request has succeeded".to_owned(), |fault| fault.detail);
    let message =
        format!("{outcome}, but its temporary VM remains ({}); run `quorate vm delete {name}`", delete_fault.detail);
    Err(Fault::conflict(message))
}
