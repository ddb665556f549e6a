//! Drops and lists the settings of an imported definition that reach beyond its VM, unless the caller keeps them.
//!
//! The structs are destructured without `..`, so a new field does not compile until it is classified here. A field
//! that is bound to `_` affects only the VM itself, unless a comment names where it is handled.

use std::mem::take;

use hostd_api::spec::{DiskBody, VmSpecBody};
use hostd_api::transfer::SettingClass;
use hostd_api::vm::{VmCreate, VmSchedulingBody};
use statemachine::state::{Cpu, CpuModel, Nic, VmScheduling};

use super::{ImportOptions, ImportedVm, shell_quoted};

/// The default of cgroup v2's `cpu.weight`.
const DEFAULT_CPU_WEIGHT: u32 = 100;

pub(super) fn drop_untrusted_settings(
    imported: &mut ImportedVm,
    options: &ImportOptions,
    kept_classes: &[SettingClass],
) {
    // Both readers ignore the file's cluster, run strategy and ID.
    let VmCreate { name, cluster: _, run_strategy: _, spec, scheduling, id: _ } = &mut imported.definition;
    let mut filter =
        SettingFilter { vm_name: name.as_str(), options, kept_classes, notices: &mut imported.not_imported };
    filter.filter_spec(spec);
    if let Some(scheduling) = scheduling {
        filter.filter_scheduling(scheduling);
    }
}

struct SettingFilter<'a> {
    vm_name: &'a str,
    options: &'a ImportOptions,
    kept_classes: &'a [SettingClass],
    notices: &'a mut Vec<String>,
}

impl SettingFilter<'_> {
    /// Returns whether the setting must be dropped, and lists it if so.
    fn drop_unless_kept(&mut self, class: SettingClass, setting: &str) -> bool {
        // An import without an upload already trusts the file with paths on the hosts.
        let is_trusted = !self.options.upload && matches!(class, SettingClass::Links | SettingClass::Resources);
        let is_kept =
            is_trusted || self.kept_classes.contains(&class) || self.kept_classes.contains(&SettingClass::All);
        if !is_kept {
            self.notices.push(format!("{setting} (kept only with --keep {})", class.as_str()));
        }
        !is_kept
    }

    /// Drops a claim on the hosts, unless it has its default value.
    fn filter_resource<T: Default + PartialEq>(&mut self, value: &mut Option<T>, describe: impl FnOnce(&T) -> String) {
        value.take_if(|it| *it != T::default() && self.drop_unless_kept(SettingClass::Resources, &describe(it)));
    }

    fn filter_spec(&mut self, spec: &mut VmSpecBody) {
        let VmSpecBody {
            disks,
            nics,
            cpu,
            cpu_policy,
            pages,
            pci_devices,
            usb_devices,
            clipboard: _,
            machine: _,
            os: _,
            clock_offset_minutes: _,
            tpm: _,
            secure_boot: _,
            virtio_transitional: _,
            cmdline: _,
            first_boot: _,
            instance_id: _,
            unattend: _,
            dns_search: _,
            sysprep: _,
            password: _,
            product_key: _,
            domain_password: _,
            on_watchdog: _,
            on_panic: _,
            boot_order: _,
            // The VM's size and shape, which quotas and the scheduler limit.
            vcpus: _,
            memory_mib: _,
            numa_nodes: _,
            max_vcpus: _,
            max_memory_mib: _,
            // Losing these would harm the VM, and its size bounds their cost.
            guaranteed_memory_mib: _,
            highly_available: _,
            release: _,
            migration: _,
            // The readers replace, empty or reject these paths.
            uefi_variables: _,
            cdroms: _,
            kernel: _,
            initrd: _,
            // `site` replaces the UUID of another VM.
            smbios: _,
        } = spec;
        disks.iter_mut().flatten().for_each(|disk| self.filter_disk(disk));
        nics.iter_mut().flatten().for_each(|nic| self.filter_nic(nic));
        if let Some(cpu) = cpu {
            self.filter_cpu(cpu);
        }
        self.filter_resource(cpu_policy, |_| "its dedicated CPUs: it shares cores with other guests".to_owned());
        self.filter_resource(pages, |_| "its reserved huge pages".to_owned());
        self.filter_resource(pci_devices, |_| "its PCI devices: they are left out".to_owned());
        self.filter_resource(usb_devices, |_| "its USB devices: they are left out".to_owned());
    }

    fn filter_cpu(&mut self, cpu: &mut Cpu) {
        let Cpu { model, weight, topology: _, cap_percent: _ } = cpu;
        if *model == CpuModel::HostNested && self.drop_unless_kept(SettingClass::Resources, "its nested virtualization")
        {
            *model = CpuModel::Host;
        }
        if *weight > Some(DEFAULT_CPU_WEIGHT) {
            self.filter_resource(weight, |weight| format!("its CPU weight of {weight}"));
        }
    }

    fn filter_disk(&self, disk: &mut DiskBody) {
        let DiskBody {
            backing,
            id: _,
            read_only: _,
            shareable: _,
            format: _,
            format_is_said: _,
            on_error: _,
            rate_limit: _,
            slot: _,
            discard: _,
            block_size: _,
            bus: _,
            serial: _,
            no_backup: _,
            // It is valid only for a direct LUN, which needs an admin of the site.
            passthrough: _,
            // An upload replaces the path. Otherwise `site::check_paths` and the hosts' `allowed_paths` limit it.
            path: _,
        } = disk;
        if self.options.upload {
            backing.clear();
        }
    }

    fn filter_nic(&mut self, nic: &mut Nic) {
        let has_profile = nic.profile_name() != Nic::DEFAULT_PROFILE;
        let Nic {
            id,
            bridge,
            network,
            ip,
            profile,
            link_down,
            security_groups,
            mirror,
            slot: _,
            model: _,
            rate_in_kbps: _,
            rate_out_kbps: _,
            // The guest's configuration depends on the address, and a site rejects one that is in use.
            mac: _,
        } = nic;
        let mut drop_unless_kept =
            |setting: &str| self.drop_unless_kept(SettingClass::NicSettings, &format!("{setting} of NIC {id}"));
        ip.take_if(|ip| drop_unless_kept(&format!("the fixed address {ip}")));
        // Each of these three can also restrict the NIC.
        let mut loses_filter = false;
        if *mirror && drop_unless_kept("the port mirroring") {
            loses_filter = take(mirror);
        }
        if has_profile && drop_unless_kept(&format!("the profile {profile:?}")) {
            profile.clear();
            loses_filter = true;
        }
        let group_count = security_groups.len();
        security_groups.retain(|group| !drop_unless_kept(&format!("the security group {group:?}")));
        loses_filter |= security_groups.len() < group_count;

        let target = if network.is_empty() { bridge.clone() } else { format!("{}{network}", vmdef::NETWORK_PREFIX) };
        let conversion = &self.options.conversion;
        let is_mapped = conversion.bridges.values().chain(conversion.nics.values()).any(|it| *it == target);
        let command = format!("quorate vm link {} {} up", shell_quoted(self.vm_name), shell_quoted(id));
        let notice = |cause: &str| {
            format!("the link of NIC {id} to {target:?}: it is down, because {cause}; check that, then run `{command}`")
        };
        if loses_filter {
            *link_down = true;
            self.notices.push(notice("the NIC may be less filtered without its dropped settings"));
        } else if !is_mapped && !*link_down {
            *link_down = self.drop_unless_kept(SettingClass::Links, &notice("the file chose the network"));
        }
    }

    fn filter_scheduling(&mut self, scheduling: &mut VmSchedulingBody) {
        let VmSchedulingBody { priority, labels, probes, eviction: _ } = scheduling;
        if *priority > Some(VmScheduling::MEDIUM_PRIORITY) {
            self.filter_resource(priority, |priority| format!("its priority of {priority}"));
        }
        self.filter_resource(labels, |labels| {
            format!("its host labels {labels:?}: it may run on any host of its cluster")
        });
        if let Some(probes) = probes {
            probes.retain(|probe| {
                !(probe.uses_host_network()
                    && self.drop_unless_kept(SettingClass::Probes, &format!("its probe {probe}")))
            });
        }
    }
}
