//! The settings of a libvirt domain that need no notice.

use crate::tree::IgnoreRule;

pub(super) const SETTINGS: &[IgnoreRule] = &[
    IgnoreRule { reason: "text for users", patterns: "title description" },
    IgnoreRule {
        reason: "how the source host runs and confines the process",
        patterns: "@type @id resource **/seclabel devices/emulator iothreads iothreadids defaultiothread capabilities
            vcpu/@placement cpu/@check cpu/@match cpu/@migratable cpu/model/@fallback cpu/vendor",
    },
    IgnoreRule {
        reason: "state of the running domain, and names that only libvirt uses",
        patterns: "**/alias **/source/@index **/backingStore/@index **/source/@portid devices/interface/target",
    },
    IgnoreRule {
        reason: "vdsm's bookkeeping, which repeats the devices; a payload is not covered",
        patterns: "metadata/qos= metadata/vm/balloonTarget metadata/vm/clusterVersion
            metadata/vm/destroy_on_reboot metadata/vm/jobs metadata/vm/launchPaused metadata/vm/startTime
            metadata/vm/memGuaranteedSize metadata/vm/resumeBehavior
            metadata/vm/guestAgentAPIVersion metadata/vm/custom/device_* metadata/vm/device/@* metadata/vm/device/*ID
            metadata/vm/device/volumeChain metadata/vm/device/guestName metadata/vm/device/network
            metadata/vm/device/shared metadata/vm/device/custom= metadata/vm/device/specParams=
            metadata/vm/device/vm_custom= metadata/vm/ballooningEnabled/@type metadata/vm/minGuaranteedMemoryMb/@type",
    },
    IgnoreRule {
        reason: "what every Quorate VM has or does",
        patterns: "features/acpi features/apic features/pae features/smm features/vmport features/hyperv/@mode
            features/hyperv/relaxed features/hyperv/vapic features/hyperv/spinlocks features/hyperv/vpindex
            features/hyperv/synic features/hyperv/stimer features/hyperv/runtime features/hyperv/reset
            features/hyperv/frequencies features/hyperv/tlbflush features/hyperv/ipi clock/timer clock/@offset=utc
            clock/@basis=utc on_poweroff=destroy on_reboot=restart pm/suspend-to-mem/@enabled=no
            pm/suspend-to-disk/@enabled=no os/bootmenu/@enable=no os/smbios/@mode=emulate cpu/numa/cell/@id
            cpu/numa/cell/@cpus devices/memballoon devices/rng devices/panic devices/watchdog/@model
            devices/input[@type=mouse,tablet,keyboard] devices/serial[@type=pty,unix] devices/console[@type=pty,unix]
            devices/channel/@type=unix,spicevmc,qemu-vdagent devices/channel/source devices/channel/target/@type=virtio
            devices/channel/target/@state devices/channel/target/@name=org.qemu.guest_agent.0",
    },
    IgnoreRule {
        reason: "every VM has a VGA display with a VNC console, which replaces SPICE and its agents",
        patterns: "devices/graphics devices/video devices/audio
            devices/channel/target/@name=com.redhat.spice.0,ovirt-guest-agent.0,com.redhat.rhevm.vdsm",
    },
    IgnoreRule {
        reason: "Quorate lays out the buses; a changed disk bus or interface name has its own notice",
        patterns: "devices/controller devices/disk/address devices/interface/address devices/channel/address
            devices/watchdog/address",
    },
    IgnoreRule {
        reason: "the firmware files are those of the host",
        patterns:
            "os/loader/@readonly os/loader/@format os/loader/@type=rom os/nvram/@template os/nvram/@templateFormat
            os/nvram/@type",
    },
    IgnoreRule { reason: "the machine type has the number of memory slots", patterns: "maxMemory/@slots" },
    IgnoreRule {
        reason: "I/O tuning of the source host, which the guest does not see",
        patterns: "devices/disk/@type devices/disk/@snapshot **/backingStore/@type devices/disk/source/@startupPolicy
            devices/disk/driver/@name devices/disk/driver/@cache devices/disk/driver/@io devices/disk/driver/@iothread
            devices/disk/driver/@queues devices/disk/driver/@detect_zeroes devices/interface/driver/@name
            devices/interface/driver/@queues",
    },
    IgnoreRule {
        reason: "Quorate's default",
        patterns: "devices/disk/driver/@discard=unmap devices/disk/blockio/@logical_block_size=512
            devices/disk/blockio/@physical_block_size=512 devices/disk/iotune/*=0 devices/interface/bandwidth=
            devices/interface/mtu/@size=1500",
    },
];
