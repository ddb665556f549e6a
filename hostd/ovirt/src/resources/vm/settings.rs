//! Reads the elements of a new or changed VM, and applies them.

use serde_json::{Value, json};
use statemachine::state::{Annotations, Cpu, CpuModel, CpuPolicy, MachineType, Topology, VmSpec};

use super::initialization::{DEFERRED_INTERFACES_KEY, Initialization};
use super::placement::{self, Placement};
use super::{Vm, annotate, boot, time_zone};
use crate::Result;
use crate::call::{Call, is_blank};
use crate::input::Input;
use crate::resources::{MIB, read_annotation_value, templates};
use crate::wire::Tree;

const SEABIOS: (bool, bool) = (false, false);
const UEFI_WITHOUT_SECURE_BOOT: (bool, bool) = (true, false);
const UEFI_WITH_SECURE_BOOT: (bool, bool) = (true, true);
// Annotations of the VM.
pub(super) const OS_TYPE_KEY: &str = "ovirt/os_type";
pub(super) const MAX_MEMORY_KEY: &str = "ovirt/max_memory";
pub(in crate::resources) const TEMPLATE_KEY: &str = "ovirt/template";
pub(super) const INSTANCE_TYPE_KEY: &str = "ovirt/instance_type";
/// The requested value. It applies while it yields the VM's CPU weight.
pub(super) const CPU_SHARES_KEY: &str = "ovirt/cpu_shares";
/// `host` or `none`. The guest sees the VM's id in either case.
pub(super) const SERIAL_POLICY_KEY: &str = "ovirt/serial_policy";
/// The requested guarantee in MiB of a VM without ballooning. It applies while Quorate guarantees all of its memory.
pub(super) const GUARANTEE_WITHOUT_BALLOON_KEY: &str = "ovirt/guarantee_without_balloon";
pub(super) const CHIPSET_KEY: &str = "ovirt/chipset";

/// Guests of this type may have drivers from before virtio 1.0.
pub(super) const I440FX: &str = "i440fx_sea_bios";
/// The shares that correspond to the default weight.
const DEFAULT_CPU_SHARES: u64 = 1024;
const DEFAULT_CPU_WEIGHT: u64 = 100;
/// With whether it is UEFI, and whether it has Secure Boot.
pub(super) const BIOS_TYPES: &[(&str, (bool, bool))] = &[
    ("q35_sea_bios", SEABIOS),
    ("q35_ovmf", UEFI_WITHOUT_SECURE_BOOT),
    ("q35_secure_boot", UEFI_WITH_SECURE_BOOT),
    (I440FX, SEABIOS),
];
pub(super) const CPU_POLICIES: &[(&str, CpuPolicy)] =
    &[("none", CpuPolicy::Shared), ("dedicated", CpuPolicy::Dedicated), ("isolate_threads", CpuPolicy::IsolateThreads)];
const CPU_MODES: &[(&str, CpuModel)] =
    &[("custom", CpuModel::Cluster), ("host_model", CpuModel::Cluster), ("host_passthrough", CpuModel::Host)];

pub(super) struct Settings {
    /// The fields of `/v1` that do not depend on the current definition.
    spec: Value,
    /// Sockets, cores and threads.
    topology: [Option<u32>; 3],
    cpu_model: Option<CpuModel>,
    /// The inner `None` is the default.
    cpu_weight: Option<Option<u32>>,
    ballooning: Option<bool>,
    placement: Placement,
    max_memory_bytes: Option<u64>,
    /// `next_run`: a running guest keeps its size.
    defer_resize: bool,
    pub(super) is_uefi: Option<bool>,
    serial: Option<String>,
    priority: Option<u8>,
    boot_kinds: Option<Vec<&'static str>>,
    initialization: Option<Initialization>,
    metadata: Value,
    pub(super) annotations: Value,
}

/// oVirt counts memory in whole MiB too, and rounds down.
fn read_mib(input: &Input, path: &str) -> Result<Option<u64>> {
    match input.number::<u64>(path)? {
        // An engine returns this for a VM without a guarantee.
        Some(0) if path != "memory" => Ok(Some(0)),
        Some(..MIB) => Err(input.invalid(path, "is in bytes, and less than 1 MiB")),
        bytes => Ok(bytes.map(|bytes| bytes / MIB)),
    }
}

fn cpu_weight(shares: u32) -> Option<u32> {
    let weight = (u64::from(shares) * DEFAULT_CPU_WEIGHT / DEFAULT_CPU_SHARES).clamp(1, Cpu::MAX_WEIGHT.into());
    (shares != 0).then_some(weight as u32)
}

pub(super) fn cpu_shares(vm: &Vm) -> u64 {
    let requested = vm.annotation(CPU_SHARES_KEY).and_then(|text| text.parse::<u32>().ok());
    let derived =
        vm.spec.cpu.weight.map_or(0, |weight| (u64::from(weight) * DEFAULT_CPU_SHARES).div_ceil(DEFAULT_CPU_WEIGHT));
    requested.filter(|shares| cpu_weight(*shares) == vm.spec.cpu.weight).map_or(derived, u64::from)
}

/// `None` if the VM has ballooning.
pub(super) fn guarantee_without_balloon(vm: &Vm) -> Option<u64> {
    vm.annotation(GUARANTEE_WITHOUT_BALLOON_KEY)?
        .parse()
        .ok()
        .filter(|_| vm.spec.guaranteed_memory_mib == vm.spec.memory_mib)
}

/// Returns the serial number, which is empty for the default, and the annotation of its policy.
fn read_serial_and_policy(input: &Input) -> Result<(Option<String>, Option<&'static str>)> {
    let policy = input.choice("serial_number/policy", &["custom", "vm", "host", "none"].map(|name| (name, name)))?;
    Ok(match (policy, input.trimmed_text("serial_number/value")?) {
        (Some("custom"), None) => return Err(input.missing("serial_number/value")),
        (None | Some("custom"), value) => (value, None),
        (Some(policy), _) => (Some(String::new()), Some(if policy == "vm" { "" } else { policy })),
    })
}

impl Settings {
    pub(super) async fn read(call: &Call) -> Result<Settings> {
        Settings::read_with_defaults(call, json!({})).await
    }

    /// What the request does not set comes from its instance type, and then from `defaults`.
    pub(super) async fn read_with_defaults(call: &Call, defaults: Value) -> Result<Settings> {
        let (input, instance_type) =
            (&call.input, call.optional_reference("instance_type", "instancetypes").await?.unwrap_or_default());
        if !instance_type.is_null() {
            input.add_defaults(
                json!({"memory": instance_type["memory"], "cpu": {"topology": instance_type.at("cpu/topology")}}),
            );
            input.add_defaults(templates::settings(call, "instance_type", instance_type.id()).await?);
        }
        input.add_defaults(defaults);
        let topology_count = |name| input.number(&format!("cpu/topology/{name}"));
        if input.peek("bios/type") == "cluster_default" {
            input.take("bios/type");
        }
        let initialization = Initialization::read(input, "initialization")?;
        let is_transitional = input.peek("bios/type").as_str().is_some_and(|it| it.trim().eq_ignore_ascii_case(I440FX));
        let (firmware, os) = (input.choice("bios/type", BIOS_TYPES)?, read_annotation_value(input, "os/type")?);
        let (time_zone, (serial, serial_policy)) = (time_zone::read(call)?, read_serial_and_policy(input)?);
        let (shares, offset) = (input.number::<u32>("cpu_shares")?, time_zone.as_ref().map(|(_, minutes)| *minutes));
        // Without a stored guarantee, the element shows the memory. Sending that back must not make it explicit.
        input.part("memory_policy").drop_unchanged(&call.item["memory_policy"]);
        let spec = json!({
            "memory_mib": read_mib(input, "memory")?, "virtio_transitional": firmware.map(|_| is_transitional),
            "guaranteed_memory_mib": read_mib(input, "memory_policy/guaranteed")?,
            "os": os.as_ref().map(|name| if name.to_lowercase().starts_with("windows") { "windows" } else { "other" }),
            "highly_available": input.flag("high_availability/enabled")?, "tpm": input.flag("tpm_enabled")?,
            "secure_boot": firmware.map(|(_, secure_boot)| secure_boot), "cpu_policy": input.choice("cpu_pinning_policy", CPU_POLICIES)?,
            "clock_offset_minutes": offset, "clipboard": input.flag("display/copy_paste_enabled")?,
        });
        let metadata = json!({
            "description": input.text("description")?, "comment": input.text("comment")?,
            "delete_protected": input.flag("delete_protected")?,
        });
        let max_memory_bytes = input.number::<u64>("memory_policy/max")?;
        let annotations = json!({
            CHIPSET_KEY: is_transitional.then_some(I440FX),
            OS_TYPE_KEY: os, INSTANCE_TYPE_KEY: instance_type["id"], SERIAL_POLICY_KEY: serial_policy,
            time_zone::NAME_KEY: time_zone.map(|(name, _)| name),
            time_zone::OFFSET_KEY: offset.map(|minutes| if minutes == 0 { String::new() } else { minutes.to_string() }),
            CPU_SHARES_KEY: shares.map(|shares| if shares == 0 { String::new() } else { shares.to_string() }),
            MAX_MEMORY_KEY: max_memory_bytes.map(|bytes| bytes.to_string()),
        });
        Ok(Settings {
            topology: [topology_count("sockets")?, topology_count("cores")?, topology_count("threads")?],
            cpu_model: input.choice("cpu/mode", CPU_MODES)?,
            cpu_weight: shares.map(cpu_weight),
            ballooning: input.flag("memory_policy/ballooning")?,
            placement: Placement::read(call).await?,
            is_uefi: firmware.map(|(is_uefi, _)| is_uefi),
            priority: input.number::<u8>("high_availability/priority")?.map(|priority| priority.max(1)),
            boot_kinds: boot::read_kinds(input, "os/boot")?,
            max_memory_bytes,
            defer_resize: false,
            initialization,
            spec,
            serial,
            metadata,
            annotations,
        })
    }

    /// For the request that creates the VM, which is checked against the quota.
    pub(super) fn memory_mib(&self) -> Option<u64> {
        self.spec["memory_mib"].as_u64()
    }

    /// The fields for the request that copies a source with these annotations, whose guarantee may exceed the new size.
    pub(super) fn clone_memory_spec(&self, inherited: &Annotations) -> Value {
        let full_memory_mib = self.memory_mib().filter(|_| inherited.contains_key(GUARANTEE_WITHOUT_BALLOON_KEY));
        let guaranteed = full_memory_mib.or(self.spec["guaranteed_memory_mib"].as_u64());
        json!({"memory_mib": self.memory_mib(), "guaranteed_memory_mib": guaranteed})
    }

    /// The balloon leaves the guest its guarantee, so guaranteeing all memory turns ballooning off.
    fn resolve_ballooning(&mut self, vm: &Vm) {
        let stored_guarantee = guarantee_without_balloon(vm);
        let (requested, memory_mib) =
            (self.spec["guaranteed_memory_mib"].as_u64(), self.memory_mib().unwrap_or(vm.spec.memory_mib));
        let guarantee = requested.or(stored_guarantee.map(|mib| mib.min(memory_mib)));
        let (native_guarantee, annotation) = match self.ballooning.unwrap_or(stored_guarantee.is_none()) {
            true => (guarantee, vm.annotation(GUARANTEE_WITHOUT_BALLOON_KEY).map(|_| String::new())),
            false => (Some(memory_mib), Some(guarantee.unwrap_or(vm.spec.guaranteed_memory_mib).to_string())),
        };
        (self.spec["guaranteed_memory_mib"], self.annotations[GUARANTEE_WITHOUT_BALLOON_KEY]) =
            (json!(native_guarantee), json!(annotation));
    }

    /// Only the fields that change, because some of them need a role on the cluster.
    fn changed_spec(&self, vm: &Vm) -> Result<Value> {
        let (mut spec, current) = (self.spec.clone(), vm.spec.topology());
        let [sockets, cores, threads] = self.topology;
        let topology = Topology {
            sockets: sockets.unwrap_or(current.sockets),
            cores: cores.unwrap_or(current.cores),
            threads: threads.unwrap_or(current.threads),
        };
        let is_default_topology =
            vm.spec.cpu.topology.is_none() && Topology { cores: current.cores, ..topology } == current;
        // A model that already has the requested mode stays.
        let is_host = |model| matches!(model, CpuModel::Host | CpuModel::HostNested);
        let model = self.cpu_model.filter(|it| is_host(*it) != is_host(vm.spec.cpu.model)).unwrap_or(vm.spec.cpu.model);
        let weight = self.cpu_weight.unwrap_or(vm.spec.cpu.weight);
        spec["cpu"] = json!(Cpu { model, weight, topology: (!is_default_topology).then_some(topology), ..vm.spec.cpu });
        spec["vcpus"] = topology.vcpus().unwrap_or(u32::MAX).into();
        let new_firmware = self.is_uefi.filter(|it| *it != vm.spec.machine.has_uefi_variables());
        spec["machine"] = json!(new_firmware.map(|is_uefi| machine_type(is_uefi, vm.spec.machine.is_version_3())));
        // A default maximum follows the memory, but the client may have requested just that value.
        let effective_max_mib = vm.spec.effective_max_memory_mib();
        let is_resized = self.memory_mib().is_some_and(|mib| mib != vm.spec.memory_mib && mib <= effective_max_mib);
        let preserved_max_bytes = (is_resized && vm.spec.max_memory_mib == 0).then_some(effective_max_mib * MIB);
        if let Some(bytes) =
            self.max_memory_bytes.or(preserved_max_bytes).filter(|bytes| *bytes != 0 && vm.spec.machine.is_version_3())
        {
            let memory_mib = self.memory_mib().unwrap_or(vm.spec.memory_mib);
            spec["max_memory_mib"] = (bytes / MIB).min(VmSpec::MAX_MEMORY_MIB).max(memory_mib).into();
        }
        if let Some(serial) = self.serial.as_ref().filter(|it| **it != vm.spec.smbios.serial) {
            spec["smbios"] = json!(vm.spec.smbios).merged(json!({"serial": serial}));
        }
        spec["boot_order"] = json!(self.boot_kinds.as_ref().map(|kinds| boot::boot_order_for(vm, kinds)));
        if let Some(initialization) = &self.initialization {
            spec = spec.merged(initialization.spec_patch(vm)?);
        }
        // `/v1` omits these at their defaults.
        let defaults = json!({
            "os": "other", "tpm": false, "secure_boot": false, "clock_offset_minutes": 0, "clipboard": false,
            "virtio_transitional": false, "guaranteed_memory_mib": 0, "cpu_policy": CpuPolicy::Shared,
        });
        let current = defaults.merged(json!(vm.spec));
        // Repeating a pending size applies it.
        let retries_pending_resize =
            |name: &str| vm.spec_pending && (name == "memory_mib" || name == "vcpus" && self.topology != [None; 3]);
        spec.as_object_mut()
            .into_iter()
            .for_each(|spec| spec.retain(|name, value| current[name] != *value || retries_pending_resize(name)));
        Ok(spec)
    }

    pub(super) async fn apply(mut self, call: &Call, vm: &Vm, name: Option<String>) -> Result {
        self.annotations[DEFERRED_INTERFACES_KEY] =
            json!(self.initialization.as_mut().and_then(|it| it.take_deferred_interfaces(vm)));
        for (key, value) in self.initialization.iter().flat_map(|it| it.unused_sysprep_annotations(vm)) {
            self.annotations[key] = value;
        }
        let priority = self.priority.filter(|it| *it != vm.scheduling.priority);
        self.resolve_ballooning(vm);
        let spec = self
            .changed_spec(vm)?
            .merged(json!({"migration": self.placement.changed_migration_policy(call, vm).await?}));
        let patch = json!({"name": name, "spec": spec, "scheduling": {"priority": priority}});
        let metadata = vm.path() + "/metadata";
        if !is_blank(&patch) {
            if !is_blank(&self.metadata) {
                call.patch(&metadata, self.metadata.clone().merged(json!({"dry_run": true}))).await?;
            }
            let (method, path, body) = match self.defer_resize {
                true => ("POST", vm.path() + "/update", json!({"definition": patch, "defer_resize": true})),
                false => ("PATCH", vm.path(), patch),
            };
            call.run_job(method, &path, body).await?;
        }
        self.placement.apply(call, vm).await?;
        self.annotations[boot::BOOT_KINDS_KEY] = json!(self.boot_kinds.map(|kinds| kinds.join(",")));
        annotate(call, &vm.id.to_string(), self.annotations).await?;
        // Last, because delete protection would keep a failed creation from being undone.
        call.patch(&metadata, self.metadata).await
    }
}

pub(super) fn machine_type(is_uefi: bool, is_version_3: bool) -> MachineType {
    let version_2 = if is_uefi { MachineType::QUefi2 } else { MachineType::QBios2 };
    if is_version_3 { version_2.newest_at(MachineType::VERSION_3_LEVEL) } else { version_2 }
}

pub(super) async fn update(call: Call) -> Result {
    // oVirt takes the parameter without a value as true.
    let defer_resize = call.input.text("?next_run")?.is_some_and(|it| it != "0" && !it.eq_ignore_ascii_case("false"));
    // Ansible repeats what it created the VM from, and clients send back the OVF that `all_content` has added.
    call.input.ignore_elements(&["snapshots", "initialization/configuration"]);
    super::create::read_target_domain(&call).await?;
    call.require_unchanged("template", "templates").await?;
    call.input.part("os").drop_unchanged(&call.item["os"]);
    let (settings, name) = (Settings::read(&call).await?, call.input.trimmed_text("name")?);
    let quota = crate::resources::quotas::read(&call, "quota").await?;
    let mut vm = Vm::load(&call, call.item.id()).await?;
    if let Some(name) = &name {
        super::require_distinct_name(&call, name, call.item.id()).await?;
    }
    if call.input.peek("cluster/name") == vm.cluster_name && !call.input.has("cluster/id") {
        call.input.take("cluster");
    }
    if let Some(cluster) =
        call.optional_reference("cluster", "clusters").await?.filter(|it| it.key() != vm.cluster_name)
    {
        call.write("PUT", &(vm.path() + "/cluster"), json!({"cluster": cluster.key()})).await?;
        placement::delete_host_group(&call, &vm).await?;
        vm = Vm::load(&call, call.item.id()).await?;
    }
    if let Some(quota) = quota {
        crate::resources::quotas::assign(&call, hostd_api::project::ProjectObjectKind::Vm, call.item.id(), &quota)
            .await?;
    }
    Settings { defer_resize, ..settings }.apply(&call, &vm, name).await
}
