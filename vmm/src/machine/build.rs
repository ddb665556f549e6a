//! Assembles a machine in dependency order.
//!
//! Slots are guest-visible addresses, so the machine type fixes their assignment: the console has slot 0, the nth disk
//! slot 1 + n, and the nth NIC the nth slot from the top. Disks and NICs grow towards each other, so adding or removing
//! one kind never moves the other; `VmmConfig::check` prevents them from colliding.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use kvm_bindings::CpuId;
use kvm_ioctls::Kvm;
use vmm_control::slots::{FIRST_SLOT, LAST_SLOT};
use vmm_control::variables::IMAGE_BYTES;
use vmm_control::{CpuConfig, OsKind, VmmConfig};

use super::cdroms::Cdroms;
use super::device_manager::DeviceManager;
use super::fixed::{self, BuiltInDeviceHandles};
use super::graphics::Graphics;
use super::kvm::{self, KvmError, KvmVm};
use super::layout::{
    ECAM_BASE, ECAM_BUSES, GSI_CLOCK, GSI_COM1, GSI_SCI, Layout, PORT_BOOT_TIMER, PORT_COM1, PORT_DEBUG, PORT_FW_CFG,
    PORT_PM_BASE, PORT_PVPANIC, PORT_RESET,
};
use super::msi::KvmMsi;
use super::open_device::{DeviceWiring, Frontend, PlugError};
use super::size::{Hotplugged, SizeLimits};
use super::smm::Smm;
use super::{EndReasonSender, Machine};
use crate::acpi::hotplug::HotplugSlots;
use crate::acpi::{self, AcpiError};
use crate::agent_channel::AgentChannel;
use crate::boot::{self, Boot, BootError, BootFiles};
use crate::bus::{BusError, MmioBus, PioBus, PioDevice};
use crate::console_hub::{self, ConsoleError, ConsoleHub};
use crate::cpu::gate::RunGate;
use crate::cpu::model::{self, ModelError};
use crate::cpu::regs::{self, RegsError};
use crate::cpu::vcpu::{Shared, Vcpu};
use crate::cpu::work::WorkQueue;
use crate::cpu::{cpuid, hyperv, msr};
use crate::devices::ahci::AhciError;
use crate::devices::balloon::BalloonError;
use crate::devices::console::{Console, ConsoleDeviceError};
use crate::devices::legacy::boot_timer::{BootTime, BootTimerPort};
use crate::devices::legacy::debug_port::DebugPort;
use crate::devices::legacy::hotplug::{self, HotplugRegisters};
use crate::devices::legacy::pm::{self, PowerManagement};
use crate::devices::legacy::pvpanic::PvPanic;
use crate::devices::legacy::reset::{KeyboardController, ResetPort};
use crate::devices::legacy::rtc::{self, RealTimeClock};
use crate::devices::legacy::serial::{self, SerialPort};
use crate::devices::legacy::vmgenid::{VmGeneration, VmGenerationError};
use crate::devices::ps2;
use crate::devices::rng::RngError;
use crate::devices::tpm::{self, Tpm, TpmError, TpmMmio};
use crate::devices::vga::VgaError;
use crate::devices::watchdog::WatchdogError;
use crate::devices::xhci::XhciError;
use crate::firmware::files::fw_cfg;
use crate::firmware::variables::{self, ReadOnlyFlash, UefiVariableStore, WritableFlash};
use crate::firmware::{self, smi};
use crate::incident::Incidents;
use crate::interrupt::InterruptError;
use crate::io_stop::IoErrorPause;
use crate::lease::Lease;
use crate::lease::quiesce::DiskGate;
use crate::memory::hotplug::HotplugArea;
use crate::memory::huge_pages::HugePageReservation;
use crate::memory::{self, GuestMemory, MemoryError};
use crate::metrics::ExitCounters;
use crate::pci::intx::IntxLines;
use crate::pci::profile::PciProfile;
use crate::pci::topology::MAX_SLOTS;
use crate::pci::{PciBus, PciError, PciMap, Topology};
use crate::saved::cpu_model::Leaves;
use crate::saved::header::{MachineHardware, non_default_cpu};
use crate::saved::parts::{GuestCpu, LegacyDevices, MachineComponents};
use crate::saved::session::SaveManager;
use crate::saved::vcpu::VcpuCapabilities;
use crate::smbios::{self, Board, SmbiosError};
use crate::sync::locked;
use crate::virtio::pci::TransportError;
use crate::vnc::Screen;

#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error(transparent)]
    Memory(#[from] MemoryError),
    #[error(transparent)]
    Boot(#[from] BootError),
    #[error(transparent)]
    Acpi(#[from] AcpiError),
    #[error(transparent)]
    Smbios(#[from] SmbiosError),
    #[error(transparent)]
    Registers(#[from] RegsError),
    #[error(transparent)]
    Interrupt(#[from] InterruptError),
    #[error(transparent)]
    Console(#[from] ConsoleError),
    #[error("device address ranges overlap")]
    Bus(#[from] BusError),
    #[error("cannot connect an interrupt line")]
    Line(#[source] io::Error),
    #[error("cannot start a vCPU thread")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    Pci(#[from] PciError),
    #[error(transparent)]
    Virtio(#[from] TransportError),
    #[error(transparent)]
    Device(#[from] PlugError),
    #[error(transparent)]
    ConsoleDevice(#[from] ConsoleDeviceError),
    #[error(transparent)]
    Generation(#[from] VmGenerationError),
    #[error(transparent)]
    Rng(#[from] RngError),
    #[error(transparent)]
    Watchdog(#[from] WatchdogError),
    #[error(transparent)]
    Cdroms(#[from] AhciError),
    #[error(transparent)]
    Vga(#[from] VgaError),
    #[error("cannot allocate memory for system management mode")]
    Smram(#[source] vm_memory::mmap::MmapRegionError),
    #[error(transparent)]
    Tablet(#[from] XhciError),
    #[error(transparent)]
    Balloon(#[from] BalloonError),
    #[error(transparent)]
    Tpm(#[from] TpmError),
    #[error(transparent)]
    Model(#[from] ModelError),
    #[error("this host's KVM supports at most {limit} vCPUs per guest, but {requested} are configured")]
    TooManyVcpus { requested: u16, limit: usize },
}

/// State that outlives a machine and is shared by all machines of this process.
pub struct MachineContext {
    pub config: VmmConfig,
    pub kvm: Kvm,
    pub boot: Boot,
    /// The UEFI variable store.
    pub variables: Option<Arc<UefiVariableStore>>,
    pub tpm: Option<Arc<Tpm>>,
    /// The RTC is battery-backed, so the time that the guest set survives a reset.
    pub clock: Arc<Mutex<RealTimeClock>>,
    /// The guest's memory, if it is backed by huge pages.
    pub huge_pages: Option<HugePageReservation>,
    pub cdroms: Arc<Cdroms>,
    /// The graphical console.
    pub screen: Arc<Screen>,
    /// The hot-pluggable disks and NICs.
    pub devices: Arc<DeviceManager>,
    pub console: Arc<ConsoleHub>,
    pub agent: Arc<AgentChannel>,
    pub gate: Arc<RunGate>,
    pub disk_gate: Arc<DiskGate>,
    pub io_stop: Arc<IoErrorPause>,
    pub incidents: Arc<Incidents>,
    /// Set after a watchdog reset until the guest acknowledges it.
    pub watchdog_has_fired: Arc<AtomicBool>,
    pub lease: Arc<Lease>,
    pub end_sender: Arc<EndReasonSender>,
    pub boot_time: Arc<BootTime>,
    pub exits: Arc<ExitCounters>,
    pub saves: Arc<SaveManager>,
    /// The per-vCPU CPUID of an incoming guest, which it keeps across resets.
    pub saved_cpuid: OnceLock<Vec<CpuId>>,
}

/// How a machine starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartMode {
    /// Boot normally.
    Boot,
    /// Start with empty memory and closed disks, to receive a migrated or restored guest.
    Incoming,
}

/// Builds a machine without starting it.
pub fn build(context: &MachineContext, start_mode: StartMode) -> Result<Machine, MachineError> {
    build_with(context, start_mode, &Hotplugged::default())
}

/// Builds a machine with the resources that were added before a reset.
pub(crate) fn build_with(
    context: &MachineContext,
    start_mode: StartMode,
    hotplugged: &Hotplugged,
) -> Result<Machine, MachineError> {
    let config = &context.config;
    let layout = Layout::for_machine(config.machine, config.memory_bytes, config.max_memory_bytes());
    let layout = layout.with_smm(config.secure_boot()).with_numa_nodes(config.numa_nodes);
    let layout = layout.with_high_bars(context.devices.passthrough.get().map_or(0, |it| it.high_bar_bytes()));
    let mut memory = memory::allocate(&layout, context.huge_pages.as_ref())?;
    memory::numa::bind_to_host_nodes(&memory, &layout, &config.host_nodes)?;
    // KSM would replace pages that the IOMMU still maps.
    if config.mergeable_memory && config.pci_devices.is_empty() {
        memory::mark_mergeable(&memory);
    }
    let vm = KvmVm::with_layout(&context.kvm, &memory, layout.holes(), config.secure_boot())?;
    let pio = PioBus::new();
    let mmio = MmioBus::new();
    let add_area = |window| HotplugArea::add(&mut memory, window, config.mergeable_memory);
    let hotplug_area = layout.hotplug_area().map(add_area).transpose()?;
    vm.set_hotplugged_vcpus(hotplugged.vcpus);

    let mut legacy = add_legacy_devices(context, &layout, &vm, &memory, &pio, start_mode)?;
    let events = || Arc::clone(&context.end_sender) as _;
    let smm = layout.tseg().map(|tseg| Smm::add(&vm, tseg, &pio, &context.clock, events())).transpose()?;
    let PciHierarchy { bus, connections, fixed: built_in_devices, graphics } =
        add_pci(context, &layout, &vm, &memory, smm.as_ref(), (&pio, &mmio), start_mode)?;
    let entry = match (&context.boot, start_mode) {
        (Boot::Kernel(files), StartMode::Boot) => Some(load_guest(context, files, &memory, &layout)?),
        (Boot::Kernel(_), StartMode::Incoming) => None,
        (Boot::Firmware(firmware), start_mode) => {
            firmware.map(&vm).map_err(BootError::from)?;
            if start_mode == StartMode::Boot {
                firmware.copy_low_bios(&memory).map_err(BootError::from)?;
            }
            if let Some(variables) = &context.variables {
                variables.map(&vm)?;
                if smm.is_some() {
                    let window = Arc::new(Mutex::new(ReadOnlyFlash(Arc::clone(variables))));
                    mmio.insert(variables::BASE, IMAGE_BYTES as u64, window)?;
                }
                let flash_write_bus = smm.as_ref().map_or(&mmio, |smm| &smm.mmio);
                let window = Arc::new(Mutex::new(WritableFlash(Arc::clone(variables))));
                flash_write_bus.insert(variables::BASE, IMAGE_BYTES as u64, window)?;
            }
            if let Some(tpm) = &context.tpm {
                if start_mode == StartMode::Boot {
                    tpm.power_on()?;
                }
                mmio.insert(tpm::BASE, tpm::MMIO_BYTES, Arc::new(Mutex::new(TpmMmio(Arc::clone(tpm)))))?;
            }
            let attached_devices = context.devices.present_devices();
            let config = &firmware::boot_order::prune(config, &attached_devices);
            let (devices, roms) = (context.devices.boot_devices(config), firmware.roms());
            let (vm, start_vcpus) = (Arc::clone(&vm), config.vcpus);
            let vcpus = move || start_vcpus + vm.hotplugged().vcpus;
            let mut fw_cfg_device =
                fw_cfg((config, vcpus), &layout, &memory, &board(config), (&bus, LAST_BUS), &devices, roms);
            firmware::boot_order::add_explicit(&mut fw_cfg_device, config, &attached_devices);
            firmware::network_rom::add_e1000e(&mut fw_cfg_device, firmware, &attached_devices);
            firmware::feature_control::add(&mut fw_cfg_device, config, &context.kvm)?;
            if let Some(smm) = &smm {
                smi::add_fw_cfg_files(&mut fw_cfg_device, &smm.smi);
            }
            let fw_cfg_device = Arc::new(Mutex::new(fw_cfg_device));
            pio.insert(u64::from(PORT_FW_CFG), firmware::fw_cfg::PORTS, fw_cfg_device.clone())?;
            legacy.fw_cfg = Some(fw_cfg_device);
            None
        }
    };

    let shared = Arc::new(Shared {
        pio,
        mmio,
        smm_mmio: smm.as_ref().map(|smm| Arc::clone(&smm.mmio)),
        smram: layout.tseg(),
        gate: Arc::clone(&context.gate),
        lease: Arc::clone(&context.lease),
        events: Arc::clone(&context.end_sender) as _,
        panics: Arc::clone(&legacy.pvpanic) as _,
        exits: Arc::clone(&context.exits),
        work_queue: WorkQueue::default(),
    });
    let supported_cpuid = cpuid::supported(&context.kvm)?;
    let mut guest_cpuid = model::leaves(config.cpu().model, &supported_cpuid, layout.address_bits())?;
    if config.machine.has_firmware() {
        // Firmware places devices by the address width, so limit it to keep them reachable and at the same addresses on
        // every host.
        model::limit_address_bits(&mut guest_cpuid, layout.address_bits());
    }
    if config.os == OsKind::Windows {
        guest_cpuid = hyperv::expose(guest_cpuid, &supported_cpuid);
        if config.machine.is_at_least_version_2() && config.cpu().model == vmm_control::CpuModel::HostNested {
            hyperv::expose_for_nesting(&mut guest_cpuid, &supported_cpuid);
        }
        if config.max_vcpus() > config.vcpus {
            hyperv::expose_vcpu_hotplug(&mut guest_cpuid);
        }
        if !hyperv::is_exposed(&guest_cpuid) {
            tracing::warn!(
                "this host's KVM has no Hyper-V enlightenments (they need Linux 5.11 and CONFIG_KVM_HYPERV); Windows \
                 will run slowly"
            );
        }
    }
    // An incoming guest that can grow gets its vCPUs when its TSC frequency is known (`Machine::grow_to_saved`).
    let defers_vcpus = start_mode == StartMode::Incoming && config.max_vcpus() > config.vcpus;
    let (guest_cpu, vcpus) = match vm.default_tsc_khz().filter(|_| defers_vcpus) {
        Some(tsc_khz) => (GuestCpu { cpuid: guest_cpuid, tsc_khz }, Vec::new()),
        None => {
            let vcpus = create_vcpus(context, &guest_cpuid, &vm, &memory, entry, &shared)?;
            (guest_cpu_from_vcpus(&vcpus, &guest_cpuid)?, vcpus)
        }
    };
    let nmi = Arc::clone(&vm);
    let parts = MachineComponents {
        memory,
        pci: Arc::clone(&bus),
        legacy,
        shared,
        shape: shape(config),
        devices: Arc::clone(&context.devices),
        variables: context.variables.clone(),
        tpm: context.tpm.clone(),
        graphics,
        smm,
        disk_gate: Arc::clone(&context.disk_gate),
        supported_cpuid,
        vcpu_capabilities: VcpuCapabilities::probe(&context.kvm, vm.fd())?,
        guest_cpu: Mutex::new(guest_cpu),
        vm,
    };
    let machine = Machine {
        parts: Arc::new(parts),
        vcpus,
        threads: Vec::new(),
        saves: Arc::clone(&context.saves),
        built_in_devices,
        nmi,
        screen: Arc::clone(&context.screen),
        limits: SizeLimits::from_config(config),
        hotplug_area,
        can_synchronize_tsc: true,
    };
    hotplugged.dimms.iter().try_for_each(|bytes| machine.add_dimm(*bytes))?;
    context.devices.attach(bus, connections);
    Ok(machine)
}

/// The guest-visible configuration, without hot-pluggable devices.
fn shape(config: &VmmConfig) -> MachineHardware {
    MachineHardware {
        vm: config.vm,
        machine: config.machine,
        vcpus: config.vcpus,
        cpu: non_default_cpu(config.cpu(), config.vcpus),
        memory_bytes: config.memory_bytes,
        max_memory_bytes: config.max_memory_bytes(),
        virtio_keyboard: console_hub::is_primary_console_virtio(&config.cmdline),
        watchdog: config.watchdog.is_some(),
        tablet: false,
        secure_boot: config.secure_boot(),
        virtio_transitional: config.virtio_transitional,
        numa_nodes: config.numa_nodes,
        hotplugged: Hotplugged::default(),
        slots: BTreeMap::new(),
    }
}

fn guest_cpu_from_vcpus(vcpus: &[Vcpu], guest_cpuid: &Leaves) -> Result<GuestCpu, KvmError> {
    let boot_vcpu = vcpus.first().ok_or(KvmError::Missing("a vCPU"))?;
    let tsc_khz = boot_vcpu.fd().get_tsc_khz().map_err(kvm::ioctl_failed("read the TSC frequency"))?;
    let cpuid = Leaves::from(boot_vcpu.cpuid()).with_arch_capabilities(guest_cpuid.arch_capabilities());
    Ok(GuestCpu { cpuid, tsc_khz })
}

/// The PCI bus, the resources for connecting hot-plugged devices, and the fixed functions.
struct PciHierarchy {
    bus: Arc<PciBus>,
    connections: DeviceWiring,
    fixed: BuiltInDeviceHandles,
    graphics: Option<Arc<Graphics>>,
}

const CONSOLE_SLOT: u8 = 0;
const _: () = assert!(FIRST_SLOT == CONSOLE_SLOT + 1 && LAST_SLOT == MAX_SLOTS - 1);

/// The bus behind the last root port that every machine has: slot n leads to bus n + 1.
const LAST_BUS: u8 = MAX_SLOTS;

/// Builds the PCI hierarchy: the fixed functions, and a root port for every slot, occupied or not.
///
/// An empty port costs 17 µs at machine start (0.4 ms for 24), 1.1 KiB, an interrupt vector with its descriptor, and
/// enumeration time in the guest. In exchange any slot supports hot plug at any time, and bus numbers do not depend on
/// the number of devices.
fn add_pci(
    context: &MachineContext,
    layout: &Layout,
    vm: &Arc<KvmVm>,
    memory: &GuestMemory,
    smm: Option<&Arc<Smm>>,
    (pio, mmio): (&PioBus, &MmioBus),
    start_mode: StartMode,
) -> Result<PciHierarchy, MachineError> {
    let [low_window, high_window] = layout.pci_windows();
    let map = PciMap {
        ecam_base: ECAM_BASE,
        ecam_buses: ECAM_BUSES,
        mmio32: low_window.base..low_window.end(),
        mmio64: high_window.base..high_window.end(),
    };
    let msi = KvmMsi::new(Arc::clone(vm))?;
    let profile = PciProfile::from_config(&context.config);
    let intx_lines = profile.has_intx().then(|| Arc::new(IntxLines::new(|gsi| vm.level_line(gsi))));
    let connections =
        DeviceWiring { memory: memory.clone(), msi: msi.clone(), io_events: vm.clone(), lines: intx_lines };
    let mut topology = Topology::new(map, msi)?;
    let devices = context.devices.open_frontends(start_mode)?;
    if let Some(intx_lines) = connections.lines.as_ref().filter(|_| profile.is_version_2) {
        let host_slots = context.config.pci_devices.iter().map(|device| device.slot);
        let ports = match start_mode {
            StartMode::Boot => {
                profile.ports_for(&devices.iter().map(|(slot, _)| *slot).chain(host_slots).collect::<Vec<_>>())
            }
            // The restore hides the ports that the guest does not have.
            StartMode::Incoming => profile.max_ports(),
        };
        topology.use_version_2(ports, Arc::clone(intx_lines));
    }
    if profile.is_transitional {
        topology.enable_io_forwarding();
    }
    if let Some(smm) = smm {
        topology.offer_smm(&(Arc::clone(smm) as _));
    }
    topology.set_slot_events(context.devices.slot_events());
    let console_device = Arc::new(context.console.add_device()?);
    if console_hub::is_primary_console_virtio(&context.config.cmdline) {
        context.console.route_input_to(&console_device);
    }
    let (agent, vdagent) = (Arc::clone(&context.agent), context.screen.vdagent());
    let console = Console::with_vdagent(console_device, agent, vdagent, Arc::clone(&context.gate))?;
    for (slot, device) in [(CONSOLE_SLOT, Frontend::Virtio(console))].into_iter().chain(devices) {
        topology.add_root_port_device(slot, device.connect(&connections, profile, slot)?)?;
    }
    if let Some(passthrough) = context.devices.passthrough.get() {
        passthrough.attach(&mut topology, vm, &connections.msi, (memory, layout))?;
    }
    topology.add_empty_root_ports()?;
    let fixed = fixed::add(&mut topology, context, layout, &connections)?;
    let graphics = match context.boot {
        Boot::Firmware(_) => {
            let (power, tablet) = (Arc::clone(&context.end_sender) as _, fixed.tablet.clone());
            Some(Graphics::add(&mut topology, vm, (pio, mmio), power, tablet)?)
        }
        Boot::Kernel(_) => None,
    };
    let bus = topology.build();
    if matches!(context.boot, Boot::Kernel(_)) {
        bus.program()?;
    }
    bus.insert_into(pio, mmio)?;
    Ok(PciHierarchy { bus, connections, fixed, graphics })
}

fn add_legacy_devices(
    context: &MachineContext,
    layout: &Layout,
    vm: &Arc<KvmVm>,
    memory: &GuestMemory,
    pio: &PioBus,
    start_mode: StartMode,
) -> Result<LegacyDevices, MachineError> {
    let power = Arc::clone(&context.end_sender);
    let insert = |port: u16, count: u64, device: Arc<Mutex<dyn PioDevice>>| pio.insert(u64::from(port), count, device);
    let console = Arc::new(context.console.add_device()?);
    let line = vm.edge_line(GSI_COM1).map_err(MachineError::Line)?;
    let serial = Arc::new(Mutex::new(SerialPort::new(line, console)));
    insert(PORT_COM1, serial::PORTS, serial.clone())?;

    let has_firmware = matches!(context.boot, Boot::Firmware(_));
    let new_pm = if has_firmware { PowerManagement::for_firmware } else { PowerManagement::new };
    let pm = Arc::new(Mutex::new(new_pm(vm.level_line(GSI_SCI), power.clone())));
    insert(PORT_PM_BASE, pm::PORTS, pm.clone())?;

    let clock = Arc::clone(&context.clock);
    let line = has_firmware.then(|| vm.edge_line(GSI_CLOCK)).transpose().map_err(MachineError::Line)?;
    locked(&clock).reset(line);
    insert(rtc::PORT, rtc::PORTS, clock.clone())?;
    let reset = Arc::new(Mutex::new(ResetPort::new(power.clone())));
    insert(PORT_RESET, 1, reset.clone())?;
    if !has_firmware {
        insert(ps2::COMMAND_PORT, 1, Arc::new(Mutex::new(KeyboardController::command(power))))?;
        insert(ps2::DATA_PORT, 1, Arc::new(Mutex::new(KeyboardController::data())))?;
    }
    let timer = BootTimerPort(Arc::clone(&context.boot_time));
    insert(PORT_BOOT_TIMER, 1, Arc::new(Mutex::new(timer)))?;
    let debug = Arc::new(Mutex::new(DebugPort::default()));
    insert(PORT_DEBUG, 1, debug)?;
    let pvpanic = Arc::new(Mutex::new(PvPanic::new(Arc::clone(&context.incidents) as _)));
    insert(PORT_PVPANIC, 1, pvpanic.clone())?;
    if HotplugSlots::from_config(&context.config, layout).is_some() {
        let vm = Arc::clone(vm);
        insert(
            hotplug::PORT,
            hotplug::PORT_COUNT.into(),
            Arc::new(Mutex::new(HotplugRegisters(move || vm.hotplugged()))),
        )?;
    }
    let generation =
        VmGeneration::new(memory.clone(), layout.generation_id_address(), Arc::clone(&pm), context.config.generation());
    if start_mode == StartMode::Boot {
        generation.write_to_guest()?;
    }
    Ok(LegacyDevices { pm, clock, serial, reset, pvpanic, generation: Arc::new(generation), fw_cfg: None })
}

fn board(config: &VmmConfig) -> Board<'_> {
    Board {
        product: config.machine.as_str(),
        // The version of the machine type, not of the VMM, so that it is the same on every host and after every
        // upgrade.
        version: if config.machine.is_version_3() {
            "3"
        } else if config.machine.is_at_least_version_2() {
            "2"
        } else {
            "1"
        },
        serial: &config.identity.serial,
        uuid: config.identity.uuid,
    }
}

fn load_guest(
    context: &MachineContext,
    files: &BootFiles,
    memory: &GuestMemory,
    layout: &Layout,
) -> Result<boot::Entry, MachineError> {
    let config = &context.config;
    let rsdp = acpi::write(memory, &acpi::Machine::for_direct_boot(layout, config.vcpus, config.cpu(), LAST_BUS))?;
    smbios::write(memory, &board(config), &config.identity.system)?;
    Ok(boot::load(memory, layout, files, rsdp)?)
}

/// Creates the vCPUs. Without `entry` they keep KVM's reset state.
fn create_vcpus(
    context: &MachineContext,
    guest_cpuid: &Leaves,
    vm: &Arc<KvmVm>,
    memory: &GuestMemory,
    entry: Option<boot::Entry>,
    shared: &Arc<Shared>,
) -> Result<Vec<Vcpu>, MachineError> {
    let (count, cpu) = (context.config.vcpus + vm.hotplugged().vcpus, context.config.cpu());
    let max_vcpus = context.kvm.get_max_vcpus();
    if usize::from(count) > max_vcpus {
        return Err(MachineError::TooManyVcpus { requested: count, limit: max_vcpus });
    }
    let is_direct_boot = matches!(context.boot, Boot::Kernel(_));
    let mut vcpus = Vec::with_capacity(usize::from(count));
    for index in 0..count {
        let saved_cpuid = |index: u16| context.saved_cpuid.get()?.get(usize::from(index)).map(Leaves::from);
        // A vCPU that was added after a migration has the features of the first.
        let leaves = saved_cpuid(index)
            .unwrap_or_else(|| cpuid::for_vcpu(saved_cpuid(0).as_ref().unwrap_or(guest_cpuid), cpu, index));
        let vcpu = new_vcpu(vm, shared, cpu, index, &leaves)?;
        msr::initialize(vcpu.fd(), guest_cpuid, is_direct_boot)?;
        if is_direct_boot {
            regs::set_lapic_lint_pins(vcpu.fd())?;
        }
        if let (0, Some(entry)) = (index, entry) {
            regs::set_entry(vcpu.fd(), memory, entry)?;
        }
        vcpus.push(vcpu);
    }
    Ok(vcpus)
}

/// Creates one vCPU with the CPUID `leaves`.
pub(super) fn new_vcpu(
    vm: &KvmVm,
    shared: &Arc<Shared>,
    cpu: CpuConfig,
    index: u16,
    leaves: &Leaves,
) -> Result<Vcpu, KvmError> {
    let cpuid = leaves.to_kvm().ok_or(KvmError::Missing("support for this many CPUID leaves"))?;
    let fd = vm.create_vcpu(cpu.apic_id(index))?;
    fd.set_cpuid2(&cpuid).map_err(kvm::ioctl_failed("set CPUID"))?;
    hyperv::enable(&fd, leaves)?;
    Ok(Vcpu::new(index, fd, cpuid, Arc::clone(shared)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use vmm_control::DeviceKind;
    use vmm_control::config::{MAX_DISKS, MAX_DISKS_AND_NICS, MAX_NICS};

    use super::*;

    #[test]
    fn disk_and_nic_slots_never_collide() {
        // These addresses are guest-visible; changing them requires a new machine type.
        assert_eq!(DeviceKind::Disk.slots().take(3).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(DeviceKind::Nic.slots().take(3).collect::<Vec<_>>(), [23, 22, 21]);
        for nics in 0..=MAX_NICS {
            let disks = MAX_DISKS.min(MAX_DISKS_AND_NICS - nics);
            let taken: BTreeSet<u8> = [CONSOLE_SLOT]
                .into_iter()
                .chain(DeviceKind::Disk.slots().take(disks))
                .chain(DeviceKind::Nic.slots().take(nics))
                .collect();
            assert_eq!(taken.len(), 1 + disks + nics);
            assert!(taken.iter().all(|slot| *slot < MAX_SLOTS));
        }
    }
}
