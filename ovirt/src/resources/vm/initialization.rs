//! The element `initialization`, as cloud-init settings or a Windows unattend file.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};
use statemachine::state::{FirstBoot, FirstUser, Interface};

use super::{Vm, nics};
use crate::call::Call;
use crate::input::Input;
use crate::{Fault, Result};

/// The annotation with the interfaces that wait for their NICs. Terraform sends them with the new VM.
pub(super) const DEFERRED: &str = "ovirt/deferred_interfaces";

pub(super) struct Initialization {
    /// Its interfaces have the guest's names.
    first_boot: FirstBoot,
    unattend: Option<String>,
    /// An update without `nic_configurations`, which responses do not have.
    pub(super) keeps_interfaces: bool,
}

pub(super) fn render(settings: &FirstBoot) -> Value {
    json!({
        "host_name": settings.host_name, "dns_servers": settings.dns.join(" "), "custom_script": settings.user_data,
        "user_name": settings.user.as_ref().map(|user| &user.name),
        "authorized_ssh_keys": settings.user.as_ref().map(|user| user.ssh_keys.join("\n")),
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
        let (input, mut first_boot) = (parent.part(path), FirstBoot::default());
        if !parent.has(path) {
            return Ok(None);
        }
        if input.word("root_password")?.is_some() {
            let why = "is not supported, because every viewer of the VM could read it; use `authorized_ssh_keys`";
            return Err(input.invalid("root_password", why));
        }
        let script = input.text("custom_script")?.filter(|text| !text.trim().is_empty());
        if script.as_ref().is_some_and(|text| text.trim_start().starts_with('<')) {
            return Ok(Some(Initialization { first_boot, unattend: script, keeps_interfaces: false }));
        }
        input.accept_hints(&["cloud_init_network_protocol"]);
        let keys = input.word("authorized_ssh_keys")?.unwrap_or_default();
        let ssh_keys: Vec<_> = keys.lines().map(str::trim).filter(|key| !key.is_empty()).map(str::to_owned).collect();
        let regenerates_keys = input.is_set("regenerate_ssh_keys")?.then_some(true);
        let mut config = json!({"timezone": input.word("timezone")?, "ssh_deletekeys": regenerates_keys});
        match input.word("user_name")? {
            Some(name) if name != "root" && !ssh_keys.is_empty() => {
                first_boot.user = Some(FirstUser { name, ssh_keys })
            }
            name => {
                config["disable_root"] = json!((name.as_deref() == Some("root")).then_some(false));
                config["ssh_authorized_keys"] = json!((!ssh_keys.is_empty()).then_some(ssh_keys));
                config["user"] = json!(name.map(|name| json!({"name": name})));
            }
        }
        // JSON values are valid YAML. As in oVirt, the script continues that document.
        let members = config.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let lines: String = members.map(|(name, value)| format!("{name}: {value}\n")).collect();
        first_boot.user_data = match script {
            Some(script) if lines.is_empty() && (script.starts_with("#!") || script.starts_with("#cloud-config")) => {
                Some(script)
            }
            None if lines.is_empty() => None,
            script => Some(format!("#cloud-config\n{lines}{}", script.unwrap_or_default())),
        };
        first_boot.host_name = input.word("host_name")?.unwrap_or_default();
        let servers = input.word("dns_servers")?.unwrap_or_default().replace(',', " ");
        first_boot.dns = servers.split_whitespace().map(str::to_owned).collect();
        for path in input.each("nic_configurations/nic_configuration") {
            first_boot.interfaces.extend(interfaces(&input.part(&path))?);
        }
        Ok(Some(Initialization { first_boot, unattend: None, keeps_interfaces: false }))
    }

    /// Takes out the interfaces of a VM without NICs. Returns the value of [`DEFERRED`].
    pub(super) fn defer(&mut self, vm: &Vm) -> Option<String> {
        match vm.spec.nics.is_empty() && !self.first_boot.interfaces.is_empty() {
            true => Some(json!(std::mem::take(&mut self.first_boot.interfaces)).to_string()),
            false => (!self.keeps_interfaces).then(String::new),
        }
    }

    pub(super) fn deferred(vm: &Vm) -> Option<Initialization> {
        let interfaces = serde_json::from_str(vm.annotation(DEFERRED)?).ok()?;
        let first_boot = FirstBoot { interfaces, ..vm.spec.first_boot.clone().unwrap_or_default() };
        Some(Initialization { first_boot, unattend: None, keeps_interfaces: false })
    }

    pub(super) async fn apply(&self, call: &Call, vm: &Vm) -> Result {
        call.patch(&vm.path(), json!({"spec": self.spec(vm)?})).await?;
        super::annotate(call, &vm.id.to_string(), json!({DEFERRED: vm.annotation(DEFERRED).map(|_| "")})).await
    }

    /// The fields of the VM's spec.
    pub(super) fn spec(&self, vm: &Vm) -> Result<Value> {
        if let Some(unattend) = &self.unattend {
            return Ok(json!({"unattend": unattend}));
        }
        let (mut first_boot, nics) = (self.first_boot.clone(), &vm.spec.nics);
        let is_single = nics.len() == 1 && first_boot.interfaces.windows(2).all(|pair| pair[0].nic == pair[1].nic);
        for interface in &mut first_boot.interfaces {
            let by_name = nics.iter().find(|nic| nics::name(vm, nic) == interface.nic);
            let position = interface.nic.strip_prefix("eth").and_then(|it| it.parse().ok()).or(is_single.then_some(0));
            let why = "the element `nic_configuration/name` matches no NIC of the VM; use the NIC's name, or \
                       eth0 for the first";
            interface.nic = by_name.or_else(|| nics.get(position?)).ok_or_else(|| Fault::bad_request(why))?.id.clone();
        }
        if let Some(current) = vm.spec.first_boot.as_ref().filter(|_| self.keeps_interfaces) {
            first_boot.interfaces.clone_from(&current.interfaces);
        }
        Ok(json!({"first_boot": first_boot}))
    }
}
