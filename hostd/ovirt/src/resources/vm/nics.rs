//! The NICs of a VM. An unplugged NIC stays in the guest without a link, so that it keeps its addresses. Quorate's NICs
//! need a network, so one without a profile is only an annotation until it gets one.

use serde_json::{Value, json};
use statemachine::state::{Annotations, Nic, NicModel};

use super::initialization::Initialization;
use super::{Vm, annotate, nic_filters};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::resources::{dns_label, networks, option_name, read_annotation_value, vnic_profiles};
use crate::site::uuid_from_name;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

// Annotations of the VM, each followed by the NIC's id in Quorate.
pub(super) const NAME_PREFIX: &str = "ovirt/nic_name/";
/// The requested `interface`. It applies while it yields the NIC's model.
pub(super) const MODEL_PREFIX: &str = "ovirt/nic_model/";
/// The value is the element `linked`.
pub(super) const UNPLUGGED_PREFIX: &str = "ovirt/nic_unplugged/";
pub(super) const STORED_ELEMENTS_PREFIX: &str = "ovirt/nic/";
/// The id that the client chose. It has a meaning only within the VM.
const ID_ALIAS_PREFIX: &str = "ovirt/nic_id/";
/// The definition of a NIC without a profile.
const NIC_WITHOUT_PROFILE_PREFIX: &str = "ovirt/nic_without_profile/";

/// A guest that has a driver for an older emulated model has one for the e1000e too.
const MODELS: &[(&str, NicModel)] = &[
    ("virtio", NicModel::Virtio),
    ("e1000e", NicModel::E1000e),
    ("e1000", NicModel::E1000e),
    ("rtl8139", NicModel::E1000e),
    ("rtl8139_virtio", NicModel::Virtio),
    ("pci_passthrough", NicModel::Virtio),
];

pub(super) fn collection() -> Collection {
    Collection::new("vms/*/nics", "nic", list)
        .on_add(add)
        .on_update(|call| update(call, None))
        .on_remove(remove)
        .action("activate", |call| update(call, Some(true)))
        .action("deactivate", |call| update(call, Some(false)))
}

fn key(prefix: &str, id: &str) -> String {
    format!("{prefix}{id}")
}

pub(super) fn name<'a>(vm: &'a Vm, nic: &'a Nic) -> &'a str {
    vm.annotation(&key(NAME_PREFIX, &nic.id)).unwrap_or(&nic.id)
}

pub(in crate::resources) fn is_connected(nic: &Nic) -> bool {
    !nic.attachment().is_empty()
}

pub(super) fn nics_without_profile(annotations: &Annotations) -> Vec<Nic> {
    let records = with_prefix(annotations, NIC_WITHOUT_PROFILE_PREFIX);
    let nics = records.filter_map(|(id, text)| serde_json::from_str::<Nic>(text).ok().filter(|nic| nic.id == id));
    nics.filter(|nic| !is_connected(nic)).collect()
}

/// The annotation that holds `nic` if it has no profile, and is empty otherwise.
pub(super) fn without_profile_annotation(nic: &Nic) -> (String, String) {
    (key(NIC_WITHOUT_PROFILE_PREFIX, &nic.id), if is_connected(nic) { String::new() } else { json!(nic).to_string() })
}

/// The NICs of a definition, followed by those without a profile.
pub(in crate::resources) fn with_disconnected(connected: &[Nic], annotations: &Annotations) -> Vec<Nic> {
    let disconnected =
        nics_without_profile(annotations).into_iter().filter(|nic| connected.iter().all(|it| it.id != nic.id));
    connected.iter().cloned().chain(disconnected).collect()
}

/// `kind` is `vm` or `template`.
pub(in crate::resources) fn render(owner: &Value, kind: &str, nic: &Nic, annotations: &Annotations) -> Value {
    let annotation_of = |prefix| annotations.get(&key(prefix, &nic.id)).map(String::as_str);
    let (id, unplugged) = (
        uuid_from_name(format!("{kind}/{}/nic/{}", owner.id(), nic.id)),
        annotation_of(UNPLUGGED_PREFIX).filter(|_| nic.link_down),
    );
    let model = annotation_of(MODEL_PREFIX).filter(|name| MODELS.contains(&(*name, nic.model)));
    json!({
        "id": annotation_of(ID_ALIAS_PREFIX).filter(|alias| alias.parse::<uuid::Uuid>().is_ok()).unwrap_or(&id), "_native_id": id,
        "name": annotation_of(NAME_PREFIX).unwrap_or(&nic.id), "_key": nic.id, "interface": model.or(option_name(MODELS, nic.model)),
        "linked": !nic.link_down || unplugged == Some("true"), "plugged": unplugged.is_none(),
        "vnic_profile": nic.is_on_network().then(|| networks::profile_reference(&nic.network, nic.profile_name())),
        kind: reference(&format!("{kind}s"), owner.id()), "_host": owner["_host"],
    })
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let nics = with_disconnected(&vm.spec.nics, &vm.annotations).into_iter().map(|nic| {
        render(&call.parent, "vm", &nic, &vm.annotations).merged(json!({"mac": {"address": nic.effective_mac(vm.id)}}))
    });
    Ok(nics.collect())
}

/// Applies the input to `nic`, except for the name. Returns its annotations.
async fn apply_request(call: &Call, nic: &mut Nic, plugged: Option<bool>) -> Result<Value> {
    let (input, has_profile) = (&call.input, call.input.has("vnic_profile"));
    let mut profile = call.optional_reference("vnic_profile", "vnicprofiles").await?;
    if has_profile {
        let profile = profile.clone().unwrap_or_default();
        vnic_profiles::apply_policy(call, &profile, nic).await?;
        if nic.network != profile.text("_network") || profile.is_null() {
            (nic.network, nic.bridge, nic.ip) = (profile.text("_network").to_owned(), String::new(), None);
        }
        nic.profile = Some(profile.text("_profile")).filter(|it| *it != Nic::DEFAULT_PROFILE).unwrap_or("").to_owned();
    }
    let model = input.choice("interface", &MODELS.iter().map(|it| (it.0, *it)).collect::<Vec<_>>())?;
    if model.is_some_and(|(name, _)| name == "pci_passthrough") && nic.is_on_network() {
        if profile.is_none() {
            profile = Some(call.lookup("vnicprofiles", call.item["vnic_profile"].id()).await?);
        }
        if profile.is_some_and(|it| it.text("pass_through/mode") != "enabled") {
            return Err(input.invalid("interface", "can be `pci_passthrough` only with a `pass_through` profile"));
        }
    }
    nic.model = model.map_or(nic.model, |(_, model)| model);
    nic.mac = input.parsed("mac/address", "a MAC address")?.or(nic.mac);
    let linked = input.flag("linked")?.unwrap_or(call.item["linked"] != false);
    let plugged = plugged.or(input.flag("plugged")?).unwrap_or(call.item["plugged"] != false);
    nic.link_down = !(linked && plugged);
    let (record_key, record) = without_profile_annotation(nic);
    Ok(json!({
        key(UNPLUGGED_PREFIX, &nic.id): if plugged { String::new() } else { linked.to_string() }, record_key: record,
        key(MODEL_PREFIX, &nic.id): model.map(|(name, model)| if name == model.as_str() { "" } else { name }),
    }))
}

async fn read_name(call: &Call) -> Result<Option<String>> {
    let requested = read_annotation_value(&call.input, "name")?.filter(|name| !name.is_empty());
    match requested.is_some() && call.items().await?.iter().any(|it| it["name"].as_str() == requested.as_deref()) {
        true => Err(Fault::conflict(format!("{} already has a NIC with this name", call.parent.text("name")))),
        false => Ok(requested),
    }
}

/// Reads a new NIC of a VM or template, and its annotations. `free_id` makes an id unique.
pub(in crate::resources) async fn read_new(call: &Call, free_id: impl Fn(&str) -> String) -> Result<(Nic, Value)> {
    let name = read_name(call).await?.ok_or_else(|| call.input.missing("name"))?;
    let (alias, siblings) = (call.input.uuid("id")?.map(|id| id.to_string()), call.items().await?);
    if alias.as_deref().is_some_and(|id| siblings.iter().any(|it| it.id() == id || it["_native_id"] == id)) {
        return Err(Fault::conflict(format!("{} already has a NIC with this id", call.parent.text("name"))));
    }
    if siblings.len() >= statemachine::state::VmSpec::MAX_NICS {
        return Err(Fault::conflict(format!(
            "{} has {} NICs; remove one first",
            call.parent.text("name"),
            siblings.len()
        )));
    }
    let label = Some(dns_label(&format!("{name:.12}"))).filter(|label| !label.is_empty());
    let mut nic = Nic::on_network(&free_id(label.as_deref().unwrap_or("nic")), "");
    let annotations = apply_request(call, &mut nic, None).await?.merged(json!({
        key(NAME_PREFIX, &nic.id): if name == nic.id { "" } else { &name },
        key(ID_ALIAS_PREFIX, &nic.id): alias.unwrap_or_default(),
    }));
    Ok((nic, annotations))
}

/// Reads the change of `call.item`, which is one of `all`. Returns the old and the new NIC, and its annotations.
pub(in crate::resources) async fn read_change(
    call: &Call,
    nics: &[Nic],
    plugged: Option<bool>,
) -> Result<(Nic, Nic, Value)> {
    let id = call.item.key();
    let current = nics.iter().find(|nic| nic.id == id).ok_or_else(|| Fault::not_found("NIC", id))?;
    if call.input.peek("id") == call.item["_native_id"] {
        call.input.take("id");
    }
    let mut nic = current.clone();
    let annotations =
        apply_request(call, &mut nic, plugged).await?.merged(json!({key(NAME_PREFIX, id): read_name(call).await?}));
    Ok((current.clone(), nic, annotations))
}

/// The annotations that remove those of the NIC `id`.
pub(in crate::resources) fn annotation_removals(id: &str) -> Value {
    let keys = [NAME_PREFIX, MODEL_PREFIX, UNPLUGGED_PREFIX, ID_ALIAS_PREFIX, NIC_WITHOUT_PROFILE_PREFIX]
        .map(|prefix| key(prefix, id));
    keys.into_iter().chain([nic_filters::key(id)]).map(|key| (key, "")).collect()
}

async fn plug(call: &Call, vm: &Vm, nic: &Nic, annotations: Value) -> Result {
    vm.change_device(call, &nic.id, json!({"plug": {"nics": [nic]}}), annotations).await?;
    let vm = Vm::load(call, call.parent.id()).await?;
    match Initialization::load_deferred(&vm).filter(|it| it.spec_patch(&vm).is_ok()) {
        Some(initialization) => initialization.apply(call, &vm).await,
        None => Ok(()),
    }
}

async fn add(call: Call) -> Result<String> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let (nic, annotations) = read_new(&call, |preferred_id| vm.free_device_id(preferred_id)).await?;
    match is_connected(&nic) {
        true => plug(&call, &vm, &nic, annotations).await?,
        false => annotate(&call, call.parent.id(), annotations).await?,
    }
    Ok(render(&call.parent, "vm", &nic, &Annotations::new()).id().to_owned())
}

async fn update(call: Call, plugged: Option<bool>) -> Result {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let (current, mut nic, annotations) =
        read_change(&call, &with_disconnected(&vm.spec.nics, &vm.annotations), plugged).await?;
    match (is_connected(&current), is_connected(&nic)) {
        (false, false) => {}
        (false, true) => {
            // The client has seen this address, whereas the MAC pool would assign another.
            nic.mac = Some(nic.effective_mac(vm.id));
            return plug(&call, &vm, &nic, annotations).await;
        }
        (true, false) => return vm.change_device(&call, &nic.id, json!({"unplug": [nic.id]}), annotations).await,
        (true, true) => apply_change(&call, &vm, &current, &nic).await?,
    }
    annotate(&call, call.parent.id(), annotations).await
}

async fn apply_change(call: &Call, vm: &Vm, current: &Nic, nic: &Nic) -> Result {
    let path = format!("{}/nics/{}", vm.path(), nic.id);
    if (nic.model, nic.effective_mac(vm.id)) != (current.model, current.effective_mac(vm.id)) {
        vm.require_stopped("the interface and MAC address of a NIC")?;
        let mut nics = vm.spec.nics.clone();
        nics.iter_mut().filter(|it| it.id == nic.id).for_each(|it| (it.model, it.mac) = (nic.model, nic.mac));
        call.patch(&vm.path(), json!({"spec": {"nics": nics}})).await?;
    }
    let policy =
        |it: &Nic| json!({"rate_in_kbps": it.rate_in_kbps, "rate_out_kbps": it.rate_out_kbps, "mirror": it.mirror});
    if policy(nic) != policy(current) {
        call.patch(&path, policy(nic)).await?;
    }
    let mut requests = Vec::new();
    if (&nic.network, &nic.profile) != (&current.network, &current.profile) {
        let profile = Some(&nic.profile).filter(|it| !it.is_empty());
        requests.push(("network", json!({"network": nic.network, "profile": profile, "ip": nic.ip})));
    }
    // A NIC that loses its link must not reach the new network first, nor one that gains it the old network.
    if nic.link_down != current.link_down {
        requests.insert(if nic.link_down { 0 } else { requests.len() }, ("link", json!({"up": !nic.link_down})));
    }
    for (route, body) in requests {
        call.write("PUT", &format!("{path}/{route}"), body).await?;
    }
    Ok(())
}

async fn remove(call: Call) -> Result {
    let (vm, id) = (Vm::load(&call, call.parent.id()).await?, call.item.key());
    let unplug = vm.spec.nics.iter().any(|nic| nic.id == id).then_some([id]);
    vm.change_device(&call, id, json!({"unplug": unplug}), annotation_removals(id)).await
}
