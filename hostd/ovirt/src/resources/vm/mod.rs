//! VMs. `view` renders one, `settings` reads its elements, `create` and `power` have the handlers, and the other
//! modules its devices.

pub(super) mod attachments;
pub(super) mod boot;
pub(super) mod copies;
pub(super) mod create;
mod devices;
mod host_devices;
mod initialization;
mod nic_configurations;
mod nic_filters;
pub(super) mod nics;
mod numa;
pub(super) mod ovf;
pub(super) mod placement;
mod power;
mod settings;
mod snapshot_disks;
mod time_zone;
mod user_data;
mod view;

use std::ops::Deref;
use std::time::Duration;

use hostd_api::read::List;
use hostd_api::vm::VmView;
use serde_json::{Value, json};
use statemachine::state::{Annotations, Disk};
use statemachine::storage::DISK_PREFIX;

pub(super) use self::settings::TEMPLATE_KEY;
use super::{consoles, snapshots};
use crate::call::Call;
use crate::collection::{Collection, stub};
use crate::search::Field::{Choice, Number, Text};
use crate::site::percent_encoded;
use crate::wire::Tree;
use crate::{Fault, Result, Site};

const NATIVE_SEARCH_TERMS_MAX: usize = 8;

/// That of oVirt's template `Blank`.
pub(super) const DEFAULT_MEMORY_MIB: u64 = 1024;
/// How long a guest gets to accept or release a device.
const PLUG_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn collections() -> Vec<Collection> {
    let vms = Collection::new("vms", "vm", list)
        .on_get(|call: Call| async move { view::render(&call, &Vm::load(&call, call.item.id()).await?).await })
        .with_search_fields(&[
            ("status", Choice("status", view::STATUSES)),
            ("cluster", Text("_cluster")),
            ("datacenter", Text("_data_center")),
            ("host", Text("_host")),
            ("template", Text("_template")),
            ("tag", Text("_tags")),
            ("ip", Text("_addresses")),
            ("fqdn", Text("fqdn")),
            ("os", Text("os/type")),
            ("type", Choice("type", "server desktop high_performance")),
            ("memory", Number("_memory_mib")),
        ])
        .always_read(&["memory", "cpu", "initialization"])
        .on_add(create::add)
        .on_update(settings::update)
        .on_remove(create::remove)
        .action("clone", create::clone)
        .action("export", super::exports::export_vm)
        .action("exporttopathonhost", super::ova::export_vm)
        .action("previewsnapshot", snapshots::preview)
        .action("commitsnapshot", |call| snapshots::end_preview(call, true))
        .action("undosnapshot", |call| snapshots::end_preview(call, false))
        .action_with_result("ticket", |call: Call| async move { consoles::issue_ticket(&call, &call.item) });
    [
        power::with_actions(vms),
        attachments::collection(),
        nics::collection(),
        nic_filters::collection(),
        numa::collection(),
    ]
    .into_iter()
    .chain(devices::collections())
    .chain(host_devices::collections())
    .collect()
}

pub(super) struct Vm {
    view: VmView,
    /// The VM's admin can write any value, so they grant nothing and are validated when read.
    pub(super) annotations: Annotations,
}

impl Deref for Vm {
    type Target = VmView;

    fn deref(&self) -> &VmView {
        &self.view
    }
}

impl Vm {
    pub(super) async fn load(site: &Site, id_or_name: &str) -> Result<Vm> {
        let view: VmView = site.read_item(&format!("vms/{}", percent_encoded(id_or_name))).await?;
        Ok(Vm { annotations: site.annotations(&format!("vm/{}", view.id)).await?, view })
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key).map(String::as_str)
    }

    fn path(&self) -> String {
        format!("vms/{}", self.id)
    }

    pub(super) fn find_disk_device(&self, disk: &str) -> Option<&Disk> {
        self.spec.disks.iter().find(|device| device.path.strip_prefix(DISK_PREFIX) == Some(disk))
    }

    /// The ids of the stored disks that only this VM writes.
    pub(super) fn exclusive_disk_ids(&self) -> impl Iterator<Item = &str> {
        let exclusive_disks = self.spec.disks.iter().filter(|disk| !disk.read_only && !disk.shareable);
        exclusive_disks.filter_map(|disk| disk.path.strip_prefix(DISK_PREFIX))
    }

    /// `wanted`, or with a number if a device has that id.
    fn free_device_id(&self, preferred_id: &str) -> String {
        let recorded = nics::nics_without_profile(&self.annotations);
        first_free_id(preferred_id, |id| {
            !self.spec.has_device(id)
                && self.devices.iter().all(|it| it.id != id)
                && self.spec.host_devices().all(|it| it.id != id)
                && recorded.iter().all(|it| it.id != id)
        })
    }

    /// Quorate would apply a changed device only at the next start, whereas the client expects it at once.
    fn require_stopped(&self, setting: &str) -> Result {
        match self.host.is_none() && self.suspension.is_none() {
            true => Ok(()),
            false => {
                Err(Fault::conflict(format!("{setting} cannot change while VM {} runs; stop it first", self.name)))
            }
        }
    }

    /// Adds, removes or changes the device `id`, and waits until a running guest has followed.
    async fn change_device(&self, call: &Call, id: &str, patch: Value, annotations: Value) -> Result {
        let job =
            if crate::call::is_blank(&patch) { None } else { Some(call.write("PATCH", &self.path(), patch).await?) };
        annotate(call, &self.id.to_string(), annotations).await?;
        if let Some(written) = job {
            call.await_job_completion(written.seq).await?;
        }
        let mut remaining_wait = PLUG_TIMEOUT;
        boot::sync_boot_order(call, self).await?;
        loop {
            let devices = call.read_item::<VmView>(&self.path()).await?.devices;
            let Some(device) = devices.into_iter().find(|it| it.id == id && it.state != "plugged") else {
                return Ok(());
            };
            if device.why.is_some() || !call.sleep_if_time_remains(&mut remaining_wait).await {
                let reason = device.why.unwrap_or("the guest has not responded".to_owned());
                let hint = "the definition is changed, and applies at the next start at the latest";
                return Err(Fault::conflict(format!("the hot plug or unplug of {id} is incomplete: {reason}; {hint}")));
            }
        }
    }
}

/// `wanted`, or with the first number that makes it free.
pub(super) fn first_free_id(preferred_id: &str, is_free: impl Fn(&str) -> bool) -> String {
    let numbered = (2..).map(|it| format!("{preferred_id}-{it}"));
    std::iter::once(preferred_id.to_owned()).chain(numbered).find(|id| is_free(id)).unwrap_or_default()
}

/// `search` is in Quorate's language.
pub(super) async fn search_ids(site: &Site, search: &str) -> Result<Vec<String>> {
    Ok(site.read::<List<String>>(&format!("search/vms?search={}", percent_encoded(search))).await?.items)
}

/// Searches ignore case, so a repeated removal of `web` would find and remove `Web`.
pub(super) async fn require_distinct_name(call: &Call, name: &str, own_id: &str) -> Result {
    let name = statemachine::names::normalize_vm(name).map_err(|reason| call.input.invalid("name", &reason))?;
    match search_ids(call, &format!("name=\"{name}\"")).await?.iter().all(|id| id == own_id) {
        true => Ok(()),
        false => {
            Err(Fault::conflict(format!("a VM named {name} exists, perhaps in another case; choose another name")))
        }
    }
}

pub(super) async fn annotate(call: &Call, vm: &str, values: Value) -> Result {
    call.patch(&format!("vms/{vm}/annotations"), json!({"values": values})).await
}

/// `/v1` narrows the list where its search is at least as wide, so that a search by name renders one VM.
async fn list(call: Call) -> Result<Vec<Value>> {
    let is_native =
        |(field, value): &(&str, &str)| ["name", "id", "tag", "host", "cluster"].contains(field) && !value.is_empty();
    let native_terms = call.query.search.required_equalities().filter(is_native).take(NATIVE_SEARCH_TERMS_MAX);
    let terms: Vec<_> = native_terms.map(|(field, value)| format!("{field}=\"{value}\"")).collect();
    Ok(search_ids(&call, &terms.join(" and ")).await?.iter().map(|id| stub(id)).collect())
}
