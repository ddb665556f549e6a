//! The NICs of a VM. An unplugged NIC stays in the guest without a link, so that it keeps its addresses.

use serde_json::{Value, json};
use statemachine::state::{Nic, NicModel};

use super::initialization::Initialization;
use super::{Vm, annotate};
use crate::call::Call;
use crate::collection::Collection;
use crate::resources::{annotation, dns_label, name_in, networks};
use crate::site::id_of;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const MODELS: &[(&str, NicModel)] = &[("virtio", NicModel::Virtio), ("e1000e", NicModel::E1000e)];

pub(super) fn collection() -> Collection {
    Collection::new("vms/*/nics", "nic", list)
        .on_add(add)
        .on_update(|call| update(call, None))
        .on_remove(remove)
        .action("activate", |call| update(call, Some(true)))
        .action("deactivate", |call| update(call, Some(false)))
}

fn name_key(id: &str) -> String {
    format!("ovirt/nic_name/{id}")
}

/// The annotation of an unplugged NIC. Its value is the element `linked`.
fn unplugged_key(id: &str) -> String {
    format!("ovirt/nic_unplugged/{id}")
}

pub(super) fn name<'a>(vm: &'a Vm, nic: &'a Nic) -> &'a str {
    vm.annotation(&name_key(&nic.id)).unwrap_or(&nic.id)
}

/// `kind` is `vm` or `template`.
pub(in crate::resources) fn render(owner: &Value, kind: &str, nic: &Nic) -> Value {
    json!({
        "id": id_of(format!("{kind}/{}/nic/{}", owner.id(), nic.id)), "name": nic.id, "_key": nic.id,
        "interface": name_in(MODELS, nic.model), "linked": !nic.link_down, "plugged": true,
        "vnic_profile": nic.is_on_network().then(|| networks::profile_reference(&nic.network, nic.profile_name())),
        kind: reference(&format!("{kind}s"), owner.id()), "_host": owner["_host"],
    })
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let nics = vm.spec.nics.iter().map(|nic| {
        let unplugged = vm.annotation(&unplugged_key(&nic.id)).filter(|_| nic.link_down);
        render(&call.parent, "vm", nic).merged(json!({
            "name": name(&vm, nic), "mac": {"address": nic.mac_of(vm.id)}, "plugged": unplugged.is_none(),
            "linked": !nic.link_down || unplugged == Some("true"),
        }))
    });
    Ok(nics.collect())
}

/// Applies the input to `nic`, except for the name. Returns the annotation of its plug.
async fn read(call: &Call, nic: &mut Nic, plugged: Option<bool>) -> Result<Value> {
    let input = &call.input;
    input.accept_hints(&["description"]);
    if input.has("vnic_profile") || call.item.is_null() {
        let profile = call.required_reference("vnic_profile", "vnicprofiles").await?;
        if nic.network != profile.text("_network") {
            (nic.network, nic.bridge, nic.ip) = (profile.text("_network").to_owned(), String::new(), None);
        }
        nic.profile = Some(profile.text("_profile")).filter(|it| *it != Nic::DEFAULT_PROFILE).unwrap_or("").to_owned();
    }
    nic.model = input.choice("interface", MODELS)?.unwrap_or(nic.model);
    nic.mac = input.parsed("mac/address", "a MAC address")?.or(nic.mac);
    let linked = input.flag("linked")?.unwrap_or(call.item["linked"] != false);
    let plugged = plugged.or(input.flag("plugged")?).unwrap_or(call.item["plugged"] != false);
    nic.link_down = !(linked && plugged);
    Ok(json!({unplugged_key(&nic.id): if plugged { String::new() } else { linked.to_string() }}))
}

fn read_name(call: &Call, vm: &Vm) -> Result<Option<String>> {
    match annotation(&call.input, "name")?.filter(|name| !name.is_empty()) {
        Some(wanted) if vm.spec.nics.iter().any(|nic| name(vm, nic) == wanted) => {
            Err(Fault::conflict(format!("VM {} already has a NIC with this name", vm.name)))
        }
        wanted => Ok(wanted),
    }
}

async fn add(call: Call) -> Result<String> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let name = read_name(&call, &vm)?.ok_or_else(|| call.input.missing("name"))?;
    let label = Some(dns_label(&format!("{name:.12}"))).filter(|label| !label.is_empty());
    let mut nic = Nic::on_network(&vm.free_device_id(label.as_deref().unwrap_or("nic")), "");
    let annotations = read(&call, &mut nic, None).await?;
    let annotations = annotations.merged(json!({name_key(&nic.id): if name == nic.id { "" } else { &name }}));
    vm.change_device(&call, &nic.id, json!({"plug": {"nics": [nic]}}), annotations).await?;
    let vm = Vm::load(&call, call.parent.id()).await?;
    if let Some(initialization) = Initialization::deferred(&vm).filter(|it| it.spec(&vm).is_ok()) {
        initialization.apply(&call, &vm).await?;
    }
    Ok(render(&call.parent, "vm", &nic).id().to_owned())
}

async fn update(call: Call, plugged: Option<bool>) -> Result {
    let (vm, id) = (Vm::load(&call, call.parent.id()).await?, call.item.key());
    let mut nics = vm.spec.nics.clone();
    let nic = nics.iter_mut().find(|nic| nic.id == id).ok_or_else(|| Fault::not_found("NIC", id))?;
    let before = nic.clone();
    let annotations = read(&call, nic, plugged).await?.merged(json!({name_key(id): read_name(&call, &vm)?}));
    let changes_link = std::mem::replace(&mut nic.link_down, before.link_down) != before.link_down;
    if *nic != before {
        vm.require_stopped("the profile, interface and MAC address of a NIC")?;
        call.patch(&vm.path(), json!({"spec": {"nics": nics}})).await?;
    }
    if changes_link {
        call.write("PUT", &format!("{}/nics/{id}/link", vm.path()), json!({"up": before.link_down})).await?;
    }
    annotate(&call, call.parent.id(), annotations).await
}

async fn remove(call: Call) -> Result {
    let (vm, id) = (Vm::load(&call, call.parent.id()).await?, call.item.key());
    vm.change_device(&call, id, json!({"unplug": [id]}), json!({name_key(id): "", unplugged_key(id): ""})).await
}
