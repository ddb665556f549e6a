//! The element `initialization`, as cloud-init settings, an Ignition config, or sysprep settings and an unattend file.

use serde_json::{Value, json};
use statemachine::state::{FirstBoot, GuestSecret, Interface, OsKind, Sysprep, VmSpec};

use super::settings::OS_TYPE_KEY;
use super::user_data::UserData;
use super::{Vm, nic_configurations};
use crate::Result;
use crate::call::Call;
use crate::input::Input;
use crate::wire::Tree;

const BYTE_ORDER_MARK: char = '\u{feff}';
const PASSWORD_INDEX: usize = 0;
const PRODUCT_KEY_INDEX: usize = 1;
const DOMAIN_PASSWORD_INDEX: usize = 2;

/// The annotation with the interfaces that wait for their NICs. Terraform sends them with the new VM.
pub(super) const DEFERRED_INTERFACES_KEY: &str = "ovirt/deferred_interfaces";
/// The prefix of the annotations with the [`WINDOWS_ELEMENTS`] of other guests, for which oVirt also only stores them.
pub(super) const UNUSED_SYSPREP_PREFIX: &str = "ovirt/unused_sysprep/";
/// The elements that only sysprep uses, with their names in [`Sysprep`].
const WINDOWS_ELEMENTS: [(&str, &str); 7] = [
    ("domain", "domain"),
    ("org_name", "organization"),
    ("active_directory_ou", "organizational_unit"),
    ("input_locale", "input_locale"),
    ("system_locale", "system_locale"),
    ("ui_language", "ui_language"),
    ("user_locale", "user_locale"),
];

/// The program in the guest that reads the settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Provisioner {
    CloudInit,
    Ignition,
    Sysprep,
}

/// A change of a VM's settings. As in ovirt-engine's `InitializationMapper`, an absent element (`None`) keeps its value,
/// and an empty one clears it.
#[derive(Default)]
pub(super) struct Initialization {
    /// The element has no children, which clears all settings.
    pub(super) is_reset: bool,
    /// With the guest's names.
    pub(super) interfaces: Option<Vec<Interface>>,
    /// Chosen by the action `start`.
    pub(super) provisioner: Option<Provisioner>,
    /// `os/type` of the same request.
    os_type: Option<String>,
    host_name: Option<String>,
    dns: Option<Vec<String>>,
    dns_search: Option<Vec<String>>,
    user_name: Option<String>,
    ssh_keys: Option<Vec<String>>,
    timezone: Option<String>,
    regenerates_keys: Option<bool>,
    script: Option<String>,
    /// `custom_script` is the placeholder from a response, which keeps the script.
    has_masked_script: bool,
    /// By the names in [`Sysprep`].
    sysprep_values: Vec<(&'static str, String)>,
    /// In the order of [`VmSpec::SECRET_FIELDS`].
    secrets: [Option<String>; 3],
}

fn uses_sysprep(spec: &VmSpec) -> bool {
    spec.sysprep.is_set() || (spec.first_boot.is_none() && !spec.unattend.is_empty())
}

/// The interfaces with the guest's names.
fn effective_interfaces(vm: &Vm) -> Vec<Interface> {
    let stored = || vm.spec.first_boot.iter().flat_map(|it| it.interfaces.clone()).collect();
    let deferred = Initialization::load_deferred(vm).and_then(|it| it.interfaces);
    deferred.unwrap_or_else(|| nic_configurations::with_guest_names(vm, stored()))
}

/// `null` for a VM without any settings.
pub(super) fn render(vm: &Vm) -> Value {
    let (spec, settings) = (&*vm.spec, vm.spec.first_boot.clone().unwrap_or_default());
    let (mut data, mut host_name) = (UserData::from_first_boot(&settings), settings.host_name);
    let (sysprep, is_sysprep) = (json!(spec.sysprep), uses_sysprep(spec));
    if is_sysprep {
        host_name.clone_from(&spec.sysprep.computer_name);
        (data.user_name, data.timezone) = (spec.sysprep.user.clone(), spec.sysprep.time_zone.clone());
        data.script.clone_from(&spec.unattend);
    }
    let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mask = |secret: &GuestSecret| secret.is_set().then_some(GuestSecret::MASK);
    let mut rendered = json!({
        "host_name": non_empty(&host_name), "dns_servers": spec.first_boot.is_some().then(|| settings.dns.join(" ")),
        "dns_search": non_empty(&spec.dns_search.join(" ")), "custom_script": non_empty(&data.script),
        "user_name": non_empty(&data.user_name), "authorized_ssh_keys": non_empty(&data.ssh_keys.join("\n")),
        "timezone": non_empty(&data.timezone), "regenerate_ssh_keys": data.regenerates_keys.then_some(true),
        "root_password": mask(&spec.password), "windows_license_key": mask(&spec.product_key),
        "nic_configurations": nic_configurations::render(&effective_interfaces(vm)),
    });
    for (element, name) in WINDOWS_ELEMENTS {
        let stored_value = vm.annotation(&format!("{UNUSED_SYSPREP_PREFIX}{name}")).unwrap_or_default();
        rendered[element] = json!(non_empty(if is_sysprep { sysprep.text(name) } else { stored_value }));
    }
    if crate::call::is_blank(&rendered) { Value::Null } else { rendered }
}

/// The fields for a run without any of the VM's settings. `null` if it has none.
pub(super) fn disable_patch(vm: &Vm) -> Value {
    json!({
        "first_boot": vm.spec.first_boot.is_some().then(FirstBoot::default),
        "sysprep": vm.spec.sysprep.is_set().then(Sysprep::default),
        "unattend": (!vm.spec.unattend.is_empty()).then_some(""),
    })
}

/// A response's placeholder keeps the stored value. White space can be part of a password.
fn read_secret(input: &Input, path: &str) -> Result<Option<String>> {
    Ok(input.text(path)?.filter(|text| text != GuestSecret::MASK))
}

fn starts_with(script: &str, character: char) -> bool {
    script.trim_start_matches(|it: char| it.is_whitespace() || it == BYTE_ORDER_MARK).starts_with(character)
}

impl Initialization {
    /// Call it before the `os/type` beside `path` is consumed.
    pub(super) fn read(parent: &Input, path: &str) -> Result<Option<Initialization>> {
        let (input, raw_input) = (parent.part(path), parent.peek(path));
        if raw_input.is_null() {
            return Ok(None);
        }
        // The elements of an OVF import are consumed earlier.
        let is_absent = |(name, value): (&String, &Value)| {
            value.is_null()
                && !["configuration", "regenerate_ids", "cloud_init_network_protocol"].contains(&name.as_str())
        };
        let has_no_children = raw_input.as_object().is_some_and(|children| children.iter().all(is_absent));
        if has_no_children || raw_input.as_str().is_some_and(|text| text.trim().is_empty()) {
            parent.ignore_elements(&[path]);
            return Ok(Some(Initialization { is_reset: true, interfaces: Some(Vec::new()), ..Default::default() }));
        }
        input.ignore_elements(&["cloud_init_network_protocol"]);
        let trimmed = |name: &str| input.text(name).map(|text| text.map(|text| text.trim().to_owned()));
        let split = |text: String, separators: &[char]| -> Vec<String> {
            text.split(separators).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
        };
        let word_list = |name: &str| input.text(name).map(|text| text.map(|text| split(text, &[',', ' ', '\t', '\n'])));
        let mut sysprep_values = Vec::new();
        for (element, name) in WINDOWS_ELEMENTS {
            sysprep_values.extend(trimmed(element)?.map(|value| (name, value)));
        }
        let script = input.text("custom_script")?.map(|text| if text.trim().is_empty() { String::new() } else { text });
        let has_masked_script = script.as_deref().is_some_and(|text| text.trim() == GuestSecret::MASK);
        let product_key = read_secret(&input, "windows_license_key")?.map(|key| key.trim().to_owned());
        Ok(Some(Initialization {
            interfaces: nic_configurations::read(&input)?,
            os_type: parent.peek(&path.replace("initialization", "os/type")).scalar(),
            host_name: trimmed("host_name")?,
            dns: word_list("dns_servers")?,
            dns_search: word_list("dns_search")?,
            user_name: trimmed("user_name")?,
            ssh_keys: input.text("authorized_ssh_keys")?.map(|text| split(text, &['\n'])),
            timezone: trimmed("timezone")?,
            regenerates_keys: input.flag("regenerate_ssh_keys")?,
            script: script.filter(|_| !has_masked_script),
            has_masked_script,
            sysprep_values,
            secrets: [read_secret(&input, "root_password")?, product_key, None],
            ..Default::default()
        }))
    }

    /// Reads the element `vm/domain` of the action `start`: a domain to join, with the account for that.
    pub(super) fn read_domain(initialization: &mut Option<Initialization>, domain: &Input) -> Result {
        let Some(name) = domain.trimmed_text("name")? else { return Ok(()) };
        let settings = initialization.get_or_insert_default();
        settings.sysprep_values.push(("domain", name));
        settings.sysprep_values.extend(domain.trimmed_text("user/user_name")?.map(|user| ("domain_user", user)));
        settings.secrets[DOMAIN_PASSWORD_INDEX] = read_secret(domain, "user/password")?;
        Ok(())
    }

    /// Takes out the interfaces of a VM without NICs. Returns the value of [`DEFERRED_INTERFACES_KEY`].
    pub(super) fn take_deferred_interfaces(&mut self, vm: &Vm) -> Option<String> {
        let interfaces = self.interfaces.as_mut()?;
        match vm.spec.nics.is_empty() && !interfaces.is_empty() {
            true => Some(json!(std::mem::take(interfaces)).to_string()),
            false => Some(String::new()),
        }
    }

    /// The annotations that change, besides [`DEFERRED_INTERFACES_KEY`].
    pub(super) fn unused_sysprep_annotations(&self, vm: &Vm) -> impl Iterator<Item = (String, Value)> {
        let is_unused = !self.is_reset && self.provisioner(vm) != Provisioner::Sysprep;
        WINDOWS_ELEMENTS.into_iter().filter_map(move |(_, name)| {
            let requested = self
                .sysprep_values
                .iter()
                .find(|(element_name, _)| *element_name == name)
                .map(|(_, value)| value.as_str());
            let (key, value) = (format!("{UNUSED_SYSPREP_PREFIX}{name}"), if is_unused { requested? } else { "" });
            (vm.annotation(&key).unwrap_or_default() != value).then(|| (key, json!(value)))
        })
    }

    pub(super) fn load_deferred(vm: &Vm) -> Option<Initialization> {
        let interfaces = serde_json::from_str(vm.annotation(DEFERRED_INTERFACES_KEY)?).ok()?;
        Some(Initialization { interfaces: Some(interfaces), ..Default::default() })
    }

    pub(super) async fn apply(&self, call: &Call, vm: &Vm) -> Result {
        call.patch(&vm.path(), json!({"spec": self.spec_patch(vm)?})).await?;
        super::annotate(
            call,
            &vm.id.to_string(),
            json!({DEFERRED_INTERFACES_KEY: vm.annotation(DEFERRED_INTERFACES_KEY).map(|_| "")}),
        )
        .await
    }

    /// The format of a script decides, then the action, then the VM's settings, and then its operating system.
    fn provisioner(&self, vm: &Vm) -> Provisioner {
        let os_type = self.os_type.as_deref().or(vm.annotation(OS_TYPE_KEY)).unwrap_or_default().to_ascii_lowercase();
        let is_windows =
            if self.os_type.is_some() { os_type.starts_with("windows") } else { vm.spec.os == OsKind::Windows };
        let is_coreos = ["rhcos", "fedora_coreos", "coreos"].iter().any(|name| os_type.starts_with(name));
        let has_script = self.script.is_none() && vm.spec.first_boot.as_ref().is_some_and(|it| it.user_data.is_some());
        match (self.script.as_deref().filter(|script| !script.is_empty()), self.provisioner) {
            (Some(script), _) if starts_with(script, '<') => Provisioner::Sysprep,
            (Some(script), _) if starts_with(script, '{') => Provisioner::Ignition,
            (_, Some(requested)) => requested,
            (Some(_), None) => Provisioner::CloudInit,
            _ if uses_sysprep(&vm.spec) && (is_windows || vm.spec.sysprep.is_set()) => Provisioner::Sysprep,
            // Cloudbase-Init reads the settings of cloud-init.
            _ if is_windows && vm.spec.first_boot.is_none() => Provisioner::Sysprep,
            _ if is_coreos && !has_script => Provisioner::Ignition,
            _ => Provisioner::CloudInit,
        }
    }

    /// The fields of the VM's spec that change.
    pub(super) fn spec_patch(&self, vm: &Vm) -> Result<Value> {
        if self.is_reset {
            let unattend = (vm.spec.sysprep.is_set() && !vm.spec.unattend.is_empty()).then_some("");
            let mut fields = disable_patch(vm);
            fields["unattend"] = json!(unattend);
            return Ok(fields);
        }
        if self.has_masked_script && vm.spec.documents().next().is_none() {
            return Err(crate::Fault::bad_request(
                "`custom_script` is the placeholder from a response, and the VM has no script; send the script itself",
            ));
        }
        let provisioner = self.provisioner(vm);
        let is_sysprep = provisioner == Provisioner::Sysprep;
        if !is_sysprep && self.secrets[PRODUCT_KEY_INDEX..].iter().flatten().any(|secret| !secret.is_empty()) {
            return Err(crate::Fault::bad_request(
                "`windows_license_key` and the password of `domain` need sysprep; set `os/type` to a Windows system",
            ));
        }
        // oVirt has one element for the script and the unattend file, so an empty one clears both.
        let unattend =
            self.script.as_ref().filter(|text| (is_sysprep || text.is_empty()) && **text != vm.spec.unattend);
        let mut fields = json!({
            "first_boot": self.merged_first_boot(vm, provisioner)?, "unattend": unattend,
            "dns_search": self.dns_search.as_ref().filter(|domains| **domains != vm.spec.dns_search),
            "sysprep": is_sysprep.then(|| self.merged_sysprep(vm)).filter(|settings| *settings != *vm.spec.sysprep),
        });
        for ((field, text), stored) in VmSpec::SECRET_FIELDS.into_iter().zip(&self.secrets).zip(vm.spec.secrets()) {
            fields[field] = json!(text.as_ref().filter(|text| !text.is_empty() || stored.is_set()));
        }
        Ok(fields)
    }

    fn merged_sysprep(&self, vm: &Vm) -> Sysprep {
        let mut settings = Sysprep::clone(&vm.spec.sysprep);
        let common_values =
            [("computer_name", &self.host_name), ("user", &self.user_name), ("time_zone", &self.timezone)];
        let common_values = common_values.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        for (name, value) in common_values.chain(self.sysprep_values.iter().map(|(name, value)| (*name, value))) {
            settings.values_mut().into_iter().filter(|(it, _)| *it == name).for_each(|(_, it)| it.clone_from(value));
        }
        // Empty settings would remove the secrets, and a password alone would otherwise go to cloud-init.
        let has_password = self.secrets[PASSWORD_INDEX].as_ref().is_some_and(|password| !password.is_empty());
        if !settings.is_set() && (vm.spec.sysprep.is_set() || has_password) {
            Sysprep::ANY_NAME.clone_into(&mut settings.computer_name);
        }
        settings
    }

    /// `None` if the cloud-init settings do not change. With sysprep, they get the elements that it has no use for.
    fn merged_first_boot(&self, vm: &Vm, provisioner: Provisioner) -> Result<Option<FirstBoot>> {
        let current = vm.spec.first_boot.clone().unwrap_or_default();
        let (mut merged, data) = (current.clone(), UserData::from_first_boot(&current));
        let unless_sysprep = |value: &Option<String>| value.clone().filter(|_| provisioner != Provisioner::Sysprep);
        let mut data = UserData {
            user_name: unless_sysprep(&self.user_name).unwrap_or(data.user_name),
            ssh_keys: self.ssh_keys.clone().unwrap_or(data.ssh_keys),
            timezone: unless_sysprep(&self.timezone).unwrap_or(data.timezone),
            regenerates_keys: self.regenerates_keys.unwrap_or(data.regenerates_keys),
            script: unless_sysprep(&self.script).unwrap_or(data.script),
        };
        merged.host_name = unless_sysprep(&self.host_name).unwrap_or(merged.host_name);
        merged.dns = self.dns.clone().unwrap_or(merged.dns);
        // A list that is sent back as it was read keeps the addresses that it cannot show.
        let rendered_interfaces =
            nic_configurations::render(&nic_configurations::with_guest_names(vm, current.interfaces.clone()));
        if let Some(interfaces) =
            self.interfaces.as_ref().filter(|it| nic_configurations::render(it) != rendered_interfaces)
        {
            merged.interfaces = nic_configurations::with_nic_ids(vm, interfaces.clone())?;
        }
        // Without any configuration, cloud-init would also use DHCP on the first NIC.
        let has_dns_search = !self.dns_search.as_ref().unwrap_or(&vm.spec.dns_search).is_empty();
        if let Some(nic) = vm.spec.nics.first().filter(|_| has_dns_search || !merged.dns.is_empty())
            && merged.interfaces.is_empty()
        {
            merged.interfaces.push(Interface { nic: nic.id.clone(), addresses: Vec::new(), gateway: None });
        }
        let has_password =
            self.secrets[PASSWORD_INDEX].as_ref().map_or(vm.spec.password.is_set(), |text| !text.is_empty());
        if provisioner == Provisioner::Ignition && !starts_with(&data.script, '{') {
            if !data.script.is_empty() {
                return Err(crate::Fault::bad_request(
                    "for Ignition, `custom_script` must be an Ignition config in JSON",
                ));
            }
            if has_password || !merged.is_unset() || data != UserData::default() {
                "{}".clone_into(&mut data.script);
            }
        }
        data.write(&mut merged)?;
        // The mask also hides root's SSH keys and the timezone, which a new script would drop.
        if current.user_data.as_deref() == Some(GuestSecret::MASK) && merged.user_data != current.user_data {
            return Err(crate::Fault::conflict(
                "cannot change the VM's user data, because its current value cannot be read; try again when the site \
                 has a leader, or reset it with an empty `initialization` and then send all settings",
            ));
        }
        // Empty settings would also remove the password and the search domains.
        let must_keep_first_boot = merged.is_unset() && (has_password || has_dns_search);
        Ok((merged != current && !must_keep_first_boot).then_some(merged))
    }
}
