//! The element `initialization`, as cloud-init settings or a Windows unattend file.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use statemachine::state::{FirstBoot, Interface};

use super::user_data::UserData;
use super::{Vm, nics};
use crate::call::Call;
use crate::input::Input;
use crate::{Fault, Result};

/// The annotation with the interfaces that wait for their NICs. Terraform sends them with the new VM.
pub(super) const DEFERRED: &str = "ovirt/deferred_interfaces";

/// A change of a VM's settings. As in ovirt-engine's `InitializationMapper`, an absent element (`None`) keeps its value,
/// and an empty one clears it.
#[derive(Default)]
pub(super) struct Initialization {
    /// The element has no children, which clears all cloud-init settings.
    pub(super) is_reset: bool,
    /// With the guest's names.
    pub(super) interfaces: Option<Vec<Interface>>,
    host_name: Option<String>,
    dns: Option<Vec<String>>,
    user_name: Option<String>,
    ssh_keys: Option<Vec<String>>,
    timezone: Option<String>,
    regenerates_keys: Option<bool>,
    script: Option<String>,
    unattend: Option<String>,
}

pub(super) fn render(settings: &FirstBoot) -> Value {
    let (data, present) = (UserData::of(settings), |text: String| (!text.is_empty()).then_some(text));
    json!({
        "host_name": settings.host_name, "dns_servers": settings.dns.join(" "), "custom_script": present(data.script),
        "user_name": present(data.user_name), "authorized_ssh_keys": present(data.ssh_keys.join("\n")),
        "timezone": present(data.timezone), "regenerate_ssh_keys": data.regenerates_keys.then_some(true),
    })
}

/// One for each IP version that is configured.
fn interfaces(configuration: &Input) -> Result<Vec<Interface>> {
    let (nic, mut all) = (configuration.required("name")?, Vec::new());
    configuration.choice("on_boot", &[("true", ())])?;
    let protocols = [("static", Some(true)), ("none", None), ("dhcp", Some(false))];
    for (protocol, element, protocols) in
        [("boot_protocol", "ip", &protocols[..]), ("ipv6_boot_protocol", "ipv6", &protocols[..2])]
    {
        let ip = configuration.part(element);
        ip.accept_hints(&["version"]);
        match configuration.choice(protocol, protocols)?.unwrap_or(ip.has("address").then_some(true)) {
            Some(true) => {
                let address: IpAddr = ip.parsed("address", "an IP address")?.ok_or_else(|| ip.missing("address"))?;
                let mask = ip.required("netmask")?;
                let by_mask = mask.parse().ok().and_then(|mask| IpNet::with_netmask(address, mask).ok());
                let network = by_mask.or_else(|| IpNet::new(address, mask.parse().ok()?).ok());
                let network = network.ok_or_else(|| ip.invalid("netmask", "must be a netmask or a prefix length"))?;
                all.push(Interface {
                    nic: nic.clone(),
                    addresses: vec![network.to_string()],
                    gateway: ip.word("gateway")?,
                });
            }
            Some(false) => all.push(Interface { nic: nic.clone(), addresses: vec!["dhcp".to_owned()], gateway: None }),
            None => {}
        }
    }
    Ok(all)
}

impl Initialization {
    pub(super) fn read(parent: &Input, path: &str) -> Result<Option<Initialization>> {
        let (input, given) = (parent.part(path), parent.peek(path));
        if given.is_null() {
            return Ok(None);
        }
        let has_no_children = given.as_object().is_some_and(|children| children.values().all(Value::is_null));
        if has_no_children || given.as_str().is_some_and(|text| text.trim().is_empty()) {
            return Ok(Some(Initialization { is_reset: true, interfaces: Some(Vec::new()), ..Default::default() }));
        }
        if input.word("root_password")?.is_some() {
            let why = "is not supported, because every viewer of the VM could read it; use `authorized_ssh_keys`";
            return Err(input.invalid("root_password", why));
        }
        let script = input.text("custom_script")?.map(|text| if text.trim().is_empty() { String::new() } else { text });
        if script.as_ref().is_some_and(|text| text.trim_start().starts_with('<')) {
            return Ok(Some(Initialization { unattend: script, ..Default::default() }));
        }
        input.accept_hints(&["cloud_init_network_protocol"]);
        let mut configured = input.has("nic_configurations").then(Vec::new);
        for path in input.each("nic_configurations/nic_configuration") {
            configured.get_or_insert_default().extend(interfaces(&input.part(&path))?);
        }
        let trimmed = |name: &str| input.text(name).map(|text| text.map(|text| text.trim().to_owned()));
        let split = |text: String, separators: &[char]| -> Vec<String> {
            text.split(separators).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        Ok(Some(Initialization {
            interfaces: configured,
            host_name: trimmed("host_name")?,
            dns: input.text("dns_servers")?.map(|text| split(text, &[',', ' ', '\t', '\n'])),
            user_name: trimmed("user_name")?,
            ssh_keys: input.text("authorized_ssh_keys")?.map(|text| split(text, &['\n'])),
            timezone: trimmed("timezone")?,
            regenerates_keys: input.flag("regenerate_ssh_keys")?,
            // oVirt has one element for both, so an empty one clears both.
            unattend: script.clone().filter(String::is_empty),
            script,
            ..Default::default()
        }))
    }

    /// Takes out the interfaces of a VM without NICs. Returns the value of [`DEFERRED`].
    pub(super) fn defer(&mut self, vm: &Vm) -> Option<String> {
        let interfaces = self.interfaces.as_mut()?;
        match vm.spec.nics.is_empty() && !interfaces.is_empty() {
            true => Some(json!(std::mem::take(interfaces)).to_string()),
            false => Some(String::new()),
        }
    }

    pub(super) fn deferred(vm: &Vm) -> Option<Initialization> {
        let interfaces = serde_json::from_str(vm.annotation(DEFERRED)?).ok()?;
        Some(Initialization { interfaces: Some(interfaces), ..Default::default() })
    }

    pub(super) async fn apply(&self, call: &Call, vm: &Vm) -> Result {
        call.patch(&vm.path(), json!({"spec": self.spec(vm)?})).await?;
        super::annotate(call, &vm.id.to_string(), json!({DEFERRED: vm.annotation(DEFERRED).map(|_| "")})).await
    }

    /// The fields of the VM's spec that change.
    pub(super) fn spec(&self, vm: &Vm) -> Result<Value> {
        let current = vm.spec.first_boot.clone().unwrap_or_default();
        let mut merged = if self.is_reset { FirstBoot::default() } else { current.clone() };
        let data = UserData::of(&merged);
        let data = UserData {
            user_name: self.user_name.clone().unwrap_or(data.user_name),
            ssh_keys: self.ssh_keys.clone().unwrap_or(data.ssh_keys),
            timezone: self.timezone.clone().unwrap_or(data.timezone),
            regenerates_keys: self.regenerates_keys.unwrap_or(data.regenerates_keys),
            script: self.script.clone().unwrap_or(data.script),
        };
        data.write(&mut merged)?;
        merged.host_name = self.host_name.clone().unwrap_or(merged.host_name);
        merged.dns = self.dns.clone().unwrap_or(merged.dns);
        if let Some(interfaces) = &self.interfaces {
            merged.interfaces = with_nic_ids(vm, interfaces.clone())?;
        }
        let unattend = self.unattend.as_ref().filter(|text| **text != vm.spec.unattend);
        Ok(json!({"first_boot": (merged != current).then_some(merged), "unattend": unattend}))
    }
}

fn with_nic_ids(vm: &Vm, mut interfaces: Vec<Interface>) -> Result<Vec<Interface>> {
    let nics = &vm.spec.nics;
    let is_single = nics.len() == 1 && interfaces.windows(2).all(|pair| pair[0].nic == pair[1].nic);
    for interface in &mut interfaces {
        let by_name = nics.iter().find(|nic| nics::name(vm, nic) == interface.nic);
        let position = interface.nic.strip_prefix("eth").and_then(|it| it.parse().ok()).or(is_single.then_some(0));
        let why = "the element `nic_configuration/name` matches no NIC of the VM; use the NIC's name, or eth0 for \
                   the first";
        interface.nic = by_name.or_else(|| nics.get(position?)).ok_or_else(|| Fault::bad_request(why))?.id.clone();
    }
    Ok(interfaces)
}
