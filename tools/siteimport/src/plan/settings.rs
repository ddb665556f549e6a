//! The elements of a VM, template or instance type. A value that this site rejects becomes the nearest safe one.

use ovirt::Tree;
use serde_json::Value;
use statemachine::state::VmSpec;

use super::draft::Draft;
use super::planner::Planner;
use crate::inventory::{number_at, put, take};

const MIB: u64 = 1 << 20;
const NOTE_MAX_BYTES: usize = 1024;
const UTC_NAMES: [&str; 6] = ["", "Etc/GMT", "Etc/UTC", "UTC", "GMT Standard Time", "Greenwich Standard Time"];

/// `body` has the writable elements of a VM or template in `cluster`.
pub(super) fn adapt_settings(planner: &mut Planner<'_>, draft: &mut Draft, body: &mut Value, cluster: &Value) {
    let count_children =
        |name| planner.source.subcollection(&format!("{}s", draft.object.kind), &draft.object.id, name).len();
    let device_count = count_children("diskattachments") + count_children("nics");
    adapt_firmware(planner, draft, body, cluster, device_count);
    adapt_memory_sizes(draft, body);
    adapt_serial_number(draft, body, cluster);
    for path in ["description", "comment"] {
        let mut line = body.text(path).replace(char::is_control, " ").trim().to_owned();
        line.truncate(line.floor_char_boundary(NOTE_MAX_BYTES));
        if line != body.text(path) {
            draft.note_changed(path, "", &format!("it becomes one line of at most {NOTE_MAX_BYTES} bytes"));
            put(body, path, line);
        }
    }
    let zone = body.text("time_zone/name").to_owned();
    if !UTC_NAMES.contains(&&*zone) {
        draft.note_changed("time_zone/name", &zone, "the clock has a fixed offset, without daylight saving time");
    }
    if body.text("high_availability/priority") == "0" {
        draft.override_value(body, "", "high_availability/priority", "1", "1 is the lowest priority");
    }
    if body["cpu_pinning_policy"] == "manual" || body["cpu_pinning_policy"] == "resize_and_pin_numa" {
        draft.override_value(body, "", "cpu_pinning_policy", "none", "vCPUs are not pinned to given CPUs");
    }
    if body.text("cpu/mode") == "host_model" {
        draft.override_value(body, "", "cpu/mode", "custom", "the guest gets the CPU of its cluster");
    }
    adapt_initialization(planner, draft, body);
}

fn adapt_firmware(
    planner: &mut Planner<'_>,
    draft: &mut Draft,
    body: &mut Value,
    cluster: &Value,
    device_count: usize,
) {
    let source_bios_type = body.text("bios/type").to_owned();
    // Without either, the engine is older than UEFI guests.
    let effective =
        [&source_bios_type, cluster.text("bios_type")].into_iter().find(|it| !["", "cluster_default"].contains(it));
    match effective.filter(|it| it.starts_with("q35_")) {
        Some(firmware) => draft.override_value(body, "", "bios/type", firmware, "it is the cluster's"),
        None if device_count < VmSpec::MAX_TRANSITIONAL_DEVICES => {
            draft.note_changed(
                "bios/type",
                &source_bios_type,
                "the chipset is Q35 with transitional virtio, so NICs can get new names",
            );
            put(body, "bios/type", "i440fx_sea_bios");
        }
        None => draft.override_value(
            body,
            "",
            "bios/type",
            "q35_sea_bios",
            "it has too many devices for transitional virtio",
        ),
    }
    let is_uefi = !body.text("bios/type").ends_with("sea_bios");
    if is_uefi {
        draft.note_dropped(
            "uefi_variables",
            "",
            "the API does not return them; the guest boots by its fallback loader",
        );
    }
    if body["tpm_enabled"] == "true" {
        draft.note_dropped("tpm_keys", "", "the API does not return them, so the TPM is new");
        let name = &draft.object.name;
        planner.add_manual_step(format!("Before the cutover of {name}, suspend BitLocker or other uses of its TPM."));
        if !is_uefi {
            draft.override_value(body, "", "tpm_enabled", "false", "a TPM needs UEFI");
        }
    }
}

fn adapt_memory_sizes(draft: &mut Draft, body: &mut Value) {
    let Some(memory) = number_at(body, "memory") else { return };
    let memory = (memory / MIB).clamp(VmSpec::MIN_MEMORY_MIB, VmSpec::MAX_MEMORY_MIB);
    let limits = [
        ("memory", memory, memory),
        ("memory_policy/guaranteed", VmSpec::MIN_MEMORY_TARGET_MIB.min(memory), memory),
        ("memory_policy/max", memory, VmSpec::MAX_MEMORY_MIB),
    ];
    for (path, min, max) in limits {
        if let Some(bytes) = number_at(body, path) {
            let fitted = (bytes / MIB).clamp(min, max) * MIB;
            draft.override_value(body, "", path, &fitted.to_string(), "it is outside of this site's range");
        }
    }
}

/// Licenses can depend on the serial number in SMBIOS.
fn adapt_serial_number(draft: &mut Draft, body: &mut Value, cluster: &Value) {
    if body.text("serial_number/policy").is_empty() && cluster.text("serial_number/policy") == "custom" {
        draft.override_value(body, "", "serial_number/policy", "custom", "it is the cluster's");
        put(body, "serial_number/value", cluster.text("serial_number/value"));
    }
    let policy = [&*body, cluster].map(|it| it.text("serial_number/policy")).into_iter().find(|it| !it.is_empty());
    match policy {
        Some("custom") if !body.text("serial_number/value").trim().is_empty() => return,
        Some("vm") => put(body, "serial_number/policy", "vm"),
        Some("custom") => draft.override_value(body, "", "serial_number/policy", "vm", "it has no value"),
        // The engine's default is `host` too.
        _ => draft.note_changed(
            "serial_number/policy",
            body.text("serial_number/policy"),
            "the serial number is the VM's id",
        ),
    }
    if !take(body, "serial_number/value").as_str().unwrap_or_default().is_empty() {
        draft.note_dropped("serial_number/value", "", "only the policy `custom` has a value");
    }
}

fn adapt_initialization(planner: &mut Planner<'_>, draft: &mut Draft, body: &mut Value) {
    for secret in ["root_password", "windows_license_key"] {
        let path = format!("initialization/{secret}");
        if body.text(&path).starts_with("***") || secret == "root_password" && !body.text(&path).is_empty() {
            take(body, &path);
            draft.note_dropped(&path, "", "the source does not return it");
            let name = &draft.object.name;
            planner.add_manual_step(format!("If {name} is to be initialized again, set its {secret}."));
        }
    }
    let host_name = body.text("initialization/host_name").trim().to_owned();
    match statemachine::names::guest_hostname(&host_name) {
        Some(valid) => {
            draft.override_value(body, "", "initialization/host_name", &valid, "it is not a valid host name")
        }
        None if host_name.is_empty() => {}
        None => {
            take(body, "initialization/host_name");
            draft.note_dropped("initialization/host_name", &host_name, "it is not a valid host name");
        }
    }
    let has_effect = |(name, value): (&String, &Value)| {
        name != "cloud_init_network_protocol" && value.as_str().is_none_or(|it| !["", "false"].contains(&it.trim()))
    };
    if body["initialization"].as_object().is_some_and(|members| members.iter().any(has_effect)) {
        draft.note_changed(
            "first_boot",
            "",
            "the guest gets its initialization at every start here, and may apply it again",
        );
        let name = &draft.object.name;
        planner.add_manual_step(format!(
            "If {name} must keep its SSH host keys, addresses and files, create /etc/cloud/cloud-init.disabled in it \
             before its cutover."
        ));
    }
    let path = "initialization/nic_configurations/nic_configuration";
    let (disabled_nics, boot_nics): (Vec<_>, Vec<_>) =
        take(body, path).elements().iter().cloned().partition(|it| it["on_boot"] == "false");
    for it in disabled_nics {
        draft.note_dropped(path, it.text("name"), "an interface that does not start at boot is not configured");
    }
    if !boot_nics.is_empty() {
        put(body, path, boot_nics);
    }
}
