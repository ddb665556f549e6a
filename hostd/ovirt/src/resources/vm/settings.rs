//! Reads the elements of a new or changed VM, and applies them.

use serde_json::{Value, json};
use statemachine::state::{Cpu, CpuModel, CpuPolicy, MachineType, Topology, VmSpec};

use super::initialization::{DEFERRED, Initialization};
use super::{Vm, annotate, boot};
use crate::Result;
use crate::call::{Call, is_blank};
use crate::input::Input;
use crate::resources::{MIB, annotation};
use crate::wire::Tree;

// Annotations of the VM.
pub(super) const OS_TYPE: &str = "ovirt/os_type";
pub(super) const TYPE: &str = "ovirt/type";
pub(super) const MAX_MEMORY: &str = "ovirt/max_memory";
pub(super) const TEMPLATE: &str = "ovirt/template";
pub(super) const INSTANCE_TYPE: &str = "ovirt/instance_type";
pub(super) const TIME_ZONE: &str = "ovirt/time_zone";

pub(super) const TYPES: &[(&str, &str)] =
    &[("server", "server"), ("desktop", "desktop"), ("high_performance", "high_performance")];
/// With whether it is UEFI, and whether it has Secure Boot.
pub(super) const FIRMWARE: &[(&str, (bool, bool))] =
    &[("q35_sea_bios", (false, false)), ("q35_ovmf", (true, false)), ("q35_secure_boot", (true, true))];
pub(super) const CPU_POLICIES: &[(&str, CpuPolicy)] =
    &[("none", CpuPolicy::Shared), ("dedicated", CpuPolicy::Dedicated), ("isolate_threads", CpuPolicy::IsolateThreads)];
const CPU_MODES: &[(&str, CpuModel)] =
    &[("custom", CpuModel::Cluster), ("host_model", CpuModel::Cluster), ("host_passthrough", CpuModel::Host)];
const UTC_NAMES: [&str; 5] = ["Etc/GMT", "Etc/UTC", "UTC", "GMT Standard Time", "Greenwich Standard Time"];

pub(super) struct Settings {
    /// The fields of `/v1` that do not depend on the current definition.
    spec: Value,
    /// Sockets, cores and threads.
    topology: [Option<u32>; 3],
    cpu_model: Option<CpuModel>,
    max_memory_bytes: Option<u64>,
    /// `next_run`: a running guest keeps its size.
    defer_resize: bool,
    pub(super) is_uefi: Option<bool>,
    serial: Option<String>,
    priority: Option<u8>,
    boot: Option<Vec<&'static str>>,
    initialization: Option<Initialization>,
    metadata: Value,
    pub(super) annotations: Value,
}

/// oVirt counts memory in whole MiB too, and rounds down.
fn mib(input: &Input, path: &str) -> Result<Option<u64>> {
    match input.number::<u64>(path)? {
        Some(..MIB) => Err(input.invalid(path, "is in bytes, and less than 1 MiB")),
        bytes => Ok(bytes.map(|bytes| bytes / MIB)),
    }
}

impl Settings {
    pub(super) async fn read(call: &Call) -> Result<Settings> {
        let (input, size) = (&call.input, call.referenced("instance_type", "instancetypes").await?.unwrap_or_default());
        let count = |name| {
            let path = format!("cpu/topology/{name}");
            input.number(&path).map(|count| count.or(size.at(&path).as_u64().map(|count| count as u32)))
        };
        if input.peek("bios/type") == "cluster_default" {
            input.take("bios/type");
        }
        let (firmware, os) = (input.choice("bios/type", FIRMWARE)?, annotation(input, "os/type")?);
        let time_zone = input.choice("time_zone/name", &UTC_NAMES.map(|name| (name, name)))?;
        let serial = match input.choice("serial_number/policy", &[("custom", true), ("vm", false)])? {
            Some(true) => Some(input.required("serial_number/value")?),
            other => other.map(|_| String::new()),
        };
        // Without a stored guarantee, the element shows the memory. Sending that back must not make it explicit.
        input.part("memory_policy").drop_unchanged(&call.item["memory_policy"]);
        let spec = json!({
            "memory_mib": mib(input, "memory")?.or(size["memory"].as_u64().map(|bytes| bytes / MIB)),
            "guaranteed_memory_mib": mib(input, "memory_policy/guaranteed")?,
            "os": os.as_ref().map(|name| if name.to_lowercase().starts_with("windows") { "windows" } else { "other" }),
            "highly_available": input.flag("high_availability/enabled")?, "tpm": input.flag("tpm_enabled")?,
            "secure_boot": firmware.map(|it| it.1), "cpu_policy": input.choice("cpu_pinning_policy", CPU_POLICIES)?,
            "clock_offset_minutes": time_zone.map(|_| 0), "clipboard": input.flag("display/copy_paste_enabled")?,
        });
        let metadata = json!({
            "description": input.text("description")?, "comment": input.text("comment")?,
            "delete_protected": input.flag("delete_protected")?,
        });
        let max_memory_bytes = input.number::<u64>("memory_policy/max")?;
        let annotations = json!({
            OS_TYPE: os, TYPE: input.choice("type", TYPES)?, TIME_ZONE: time_zone, INSTANCE_TYPE: size["id"],
            MAX_MEMORY: max_memory_bytes.map(|bytes| bytes.to_string()),
        });
        let initialization = Initialization::read(input, "initialization")?;
        Ok(Settings {
            topology: [count("sockets")?, count("cores")?, count("threads")?],
            cpu_model: input.choice("cpu/mode", CPU_MODES)?,
            is_uefi: firmware.map(|it| it.0),
            priority: input.number::<u8>("high_availability/priority")?.map(|priority| priority.max(1)),
            boot: boot::read(input, "os/boot")?,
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

    /// Only the fields that change, because some of them need a role on the cluster.
    fn changed_spec(&self, vm: &Vm) -> Result<Value> {
        let (mut spec, current) = (self.spec.clone(), vm.spec.topology());
        let [sockets, cores, threads] = self.topology;
        let topology = Topology {
            sockets: sockets.unwrap_or(current.sockets),
            cores: cores.unwrap_or(current.cores),
            threads: threads.unwrap_or(current.threads),
        };
        let is_implied = vm.spec.cpu.topology.is_none() && Topology { cores: current.cores, ..topology } == current;
        // A model that already has the requested mode stays.
        let is_host = |model| matches!(model, CpuModel::Host | CpuModel::HostNested);
        let model = self.cpu_model.filter(|it| is_host(*it) != is_host(vm.spec.cpu.model)).unwrap_or(vm.spec.cpu.model);
        spec["cpu"] = json!(Cpu { model, topology: (!is_implied).then_some(topology), ..vm.spec.cpu });
        spec["vcpus"] = topology.vcpus().unwrap_or(u32::MAX).into();
        let new_firmware = self.is_uefi.filter(|it| *it != vm.spec.machine.has_variables());
        spec["machine"] = json!(new_firmware.map(|is_uefi| machine(is_uefi, vm.spec.machine.is_version_3())));
        // A default maximum follows the memory, but the client may have requested just that value.
        let shown_mib = vm.spec.effective_max_memory_mib();
        let is_resized = self.memory_mib().is_some_and(|mib| mib != vm.spec.memory_mib && mib <= shown_mib);
        let kept = (is_resized && vm.spec.max_memory_mib == 0).then_some(shown_mib * MIB);
        if let Some(bytes) =
            self.max_memory_bytes.or(kept).filter(|bytes| *bytes != 0 && vm.spec.machine.is_version_3())
        {
            let memory_mib = self.memory_mib().unwrap_or(vm.spec.memory_mib);
            spec["max_memory_mib"] = (bytes / MIB).min(VmSpec::MAX_MEMORY_MIB).max(memory_mib).into();
        }
        if let Some(serial) = self.serial.as_ref().filter(|it| **it != vm.spec.smbios.serial) {
            spec["smbios"] = json!(vm.spec.smbios).merged(json!({"serial": serial}));
        }
        spec["boot_order"] = json!(self.boot.as_ref().map(|kinds| boot::order(vm, kinds)));
        if let Some(initialization) = &self.initialization {
            spec = spec.merged(initialization.spec(vm)?);
        }
        // `/v1` omits these at their defaults.
        let defaults =
            json!({"os": "other", "tpm": false, "secure_boot": false, "clock_offset_minutes": 0, "clipboard": false});
        let current = defaults.merged(json!(vm.spec));
        // Repeating a pending size applies it.
        let is_repeated =
            |name: &str| vm.spec_pending && (name == "memory_mib" || name == "vcpus" && self.topology != [None; 3]);
        spec.as_object_mut()
            .into_iter()
            .for_each(|spec| spec.retain(|name, value| current[name] != *value || is_repeated(name)));
        Ok(spec)
    }

    pub(super) async fn apply(mut self, call: &Call, vm: &Vm, name: Option<String>) -> Result {
        self.annotations[DEFERRED] = json!(self.initialization.as_mut().and_then(|it| it.defer(vm)));
        let priority = self.priority.filter(|it| *it != vm.scheduling.priority);
        let patch = json!({"name": name, "spec": self.changed_spec(vm)?, "scheduling": {"priority": priority}});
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
        self.annotations[boot::KINDS] = json!(self.boot.map(|kinds| kinds.join(",")));
        annotate(call, &vm.id.to_string(), self.annotations).await?;
        // Last, because delete protection would keep a failed creation from being undone.
        call.patch(&metadata, self.metadata).await
    }
}

pub(super) fn machine(is_uefi: bool, is_version_3: bool) -> MachineType {
    let version_2 = if is_uefi { MachineType::QUefi2 } else { MachineType::QBios2 };
    if is_version_3 { version_2.newest_at(MachineType::VERSION_3_LEVEL) } else { version_2 }
}

pub(super) async fn update(call: Call) -> Result {
    // oVirt takes the parameter without a value as true.
    let defer_resize = call.input.text("?next_run")?.is_some_and(|it| it != "0" && !it.eq_ignore_ascii_case("false"));
    // Read-only, and they may have changed since the client read the VM.
    call.input.accept_hints(&["start_time", "next_run_configuration_exists", "fqdn", "guest_operating_system"]);
    // Ansible and Foreman repeat what they created the VM from.
    call.input.accept_hints(&["snapshots", "original_template"]);
    super::create::read_target_domain(&call).await?;
    call.require_unchanged("template", "templates").await?;
    call.input.part("os").drop_unchanged(&call.item["os"]);
    let (settings, name) = (Settings::read(&call).await?, call.input.word("name")?);
    let vm = Vm::load(&call, call.item.id()).await?;
    if let Some(name) = &name {
        super::require_distinct_name(&call, name, call.item.id()).await?;
    }
    if call.input.peek("cluster/name") == vm.cluster_name && !call.input.has("cluster/id") {
        call.input.take("cluster");
    }
    if let Some(cluster) = call.referenced("cluster", "clusters").await?.filter(|it| it.key() != vm.cluster_name) {
        call.write("PUT", &(vm.path() + "/cluster"), json!({"cluster": cluster.key()})).await?;
    }
    Settings { defer_resize, ..settings }.apply(&call, &vm, name).await
}
