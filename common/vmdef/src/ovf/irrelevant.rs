//! The parts of an OVF envelope that need no notice.

use crate::tree::IgnoreRule;

/// The standard, and VMware's extensions.
pub(super) const STANDARD: &[IgnoreRule] = &[
    IgnoreRule {
        reason: "text for users",
        patterns: "**/Info **/Description **/Label **/Caption **/ElementName **/AnnotationSection Strings
            **/ProductSection/@* **/ProductSection/Product* **/ProductSection/Vendor* **/ProductSection/*Version
            **/ProductSection/AppUrl **/ProductSection/Category **/ProductSection/Icon",
    },
    IgnoreRule {
        reason: "the structure of the file",
        patterns: "@* **/@required **/VirtualSystem/@id **/VirtualSystemCollection/@id **/VirtualSystemCollection/Name
            **/OperatingSystemSection/@id **/OperatingSystemSection/@version **/VirtualHardwareSection/@id
            **/VirtualHardwareSection/@transport **/VirtualHardwareSection/System **/Item/InstanceID
            **/Item/@configuration **/Item/@bound=normal **/Item/AllocationUnits **/Item/VirtualQuantityUnits",
    },
    IgnoreRule { reason: "the items name their networks", patterns: "NetworkSection/Network/@name" },
    IgnoreRule {
        reason: "the image has its size",
        patterns: "References/File/@size DiskSection/Disk/@capacity* DiskSection/Disk/@populatedSize
            DiskSection/Disk/@format DiskSection/Disk/@uuid DiskSection/Disk/@parentRef= **/HostResource/@capacity
            **/Item[ResourceType=17]/VirtualQuantity",
    },
    IgnoreRule {
        reason: "Quorate lays out the buses; a changed disk bus or NIC model has its own notice",
        patterns: "**/Item[ResourceType=5,6,20,23] **/Item/AddressOnParent **/Item/Parent **/Item/Address=
            **/HostResource/@bus*Type **/config:slotInfo.pciSlotNumber",
    },
    IgnoreRule { reason: "every VM has a VGA display with a VNC console", patterns: "**/Item[ResourceType=24]" },
    IgnoreRule {
        reason: "VMware Tools, which do not work on KVM",
        patterns: "**/Item[ResourceSubType=vmware.vmci] **/config:tools.* **/config:powerOpInfo.*
            **/config:connectable.allowGuestControl",
    },
    IgnoreRule { reason: "hot plug has default limits, and VMware stores none", patterns: "**/config:*HotAddEnabled" },
    IgnoreRule { reason: "the conversion reports that the UEFI variables are new", patterns: "**/config:nvram" },
    IgnoreRule {
        reason: "a feature that is off, or tuning at its default",
        patterns: "**/config:*Enabled=false **/config:virtual*Present=false **/config:backing.writeThrough=false
            **/config:sgxInfo.epcSize=0 **/config:sgxInfo.flcMode **/config:*.shares.level=normal
            **/config:wakeOnLanEnabled **/config:uptCompatibilityEnabled **/Item/Reservation=0 **/Item/Limit=-1
            **/Item[ResourceType=17]/AutomaticAllocation=true",
    },
];

pub(super) const VIRTUALBOX: &[IgnoreRule] = &[
    IgnoreRule {
        reason: "VirtualBox's bookkeeping, or a copy of what the hardware items specify",
        patterns: "**/Machine/@version **/Machine/@name **/Machine/@OSType **/Machine/@snapshotFolder
            **/Machine/@lastStateChange **/Machine/Groups **/Machine/MediaRegistry **/StorageControllers
            **/Hardware/@version **/Hardware/CPU/@count **/Hardware/Memory **/Adapter/@slot **/Adapter/@speed
            **/Adapter/DisabledModes **/Adapter/NAT/DNS **/Adapter/NAT/Alias **/Adapter/NAT/@localhost-reachable
            **/Machine/ExtraData/ExtraDataItem[@name=GUI*]",
    },
    IgnoreRule {
        reason: "how VirtualBox runs and shows the guest",
        patterns: "**/Hardware/CPU/HardwareVirt* **/Hardware/CPU/PAE **/Hardware/CPU/LongMode **/Hardware/CPU/X2APIC
            **/Hardware/CPU/@hotplug **/Hardware/Chipset **/Hardware/Paravirt **/Hardware/HID **/Hardware/HPET
            **/Hardware/Display **/Hardware/RemoteDisplay **/Hardware/VideoCapture **/Hardware/Recording
            **/Hardware/Clipboard **/Hardware/DragAndDrop **/Hardware/Guest **/Hardware/GuestProperties
            **/Hardware/IO/IoCache **/Hardware/USB/Controllers **/Hardware/USBController **/Hardware/BIOS/ACPI
            **/Hardware/BIOS/IOAPIC **/Hardware/BIOS/Logo **/Hardware/BIOS/BootMenu **/Hardware/BIOS/PXEDebug",
    },
    IgnoreRule {
        reason: "a sound card also has a hardware item, which is reported",
        patterns: "**/Hardware/AudioAdapter",
    },
    IgnoreRule {
        reason: "a feature that is off",
        patterns:
            "**/Hardware/UART/Port[@enabled=false] **/Hardware/LPT/Port[@enabled=false] **/Hardware/SharedFolders=
            **/Hardware/EmulatedUSB/CardReader[@enabled=false] **/Hardware/HostPci/Devices=
            **/Hardware/IO/BandwidthGroups= **/Hardware/USB/DeviceFilters= **/Hardware/BIOS/TimeOffset/@value=0
            **/TrustedPlatformModule/@location=",
    },
];

pub(super) const OVIRT: &[IgnoreRule] = &[
    IgnoreRule {
        reason: "the engine's bookkeeping",
        patterns: "VirtualSystem/Comment VirtualSystem/*Date VirtualSystem/StopTime VirtualSystem/BootTime
            VirtualSystem/Downtime VirtualSystem/Generation VirtualSystem/Origin VirtualSystem/VmType
            VirtualSystem/*TemplateId VirtualSystem/*TemplateName VirtualSystem/TemplateVersionName
            VirtualSystem/TemplateSealed VirtualSystem/InstanceTypeId VirtualSystem/ImageTypeId
            VirtualSystem/IsInitilized VirtualSystem/CreatedByUserId VirtualSystem/Cluster*
            VirtualSystem/CustomCompatibilityVersion VirtualSystem/quota_id VirtualSystem/app_list
            VirtualSystem/UseLatestVersion VirtualSystem/EngineXml VirtualSystem/BiosType/@custom
            **/Item[Type=disk]/Address **/Item/MACAddress= **/ApplicationList **/Item/Template **/Item/Storage*Id
            **/Item/CreationDate **/Item/LastModified **/Item/last_modified_date **/Item/Alias
            **/Item/Type=disk,interface **/Item/Device=disk,bridge **/Item/speed
            References/File/@description References/File/@disk_storage_type References/File/@cinder_volume_type
            DiskSection/Disk/@size DiskSection/Disk/@actual_size DiskSection/Disk/@volume-type
            DiskSection/Disk/@disk-type DiskSection/Disk/@*description DiskSection/Disk/@disk_storage_type
            DiskSection/Disk/@cinder_volume_type DiskSection/Disk/@incremental-backup
            DiskSection/Disk[@volume-format=*]/@parentRef",
    },
    IgnoreRule {
        reason: "every VM has a VGA display with a VNC console",
        patterns: "VirtualSystem/DefaultDisplayType VirtualSystem/default_display_type VirtualSystem/IsSpice*
            VirtualSystem/VncKeyboardLayout VirtualSystem/AllowConsoleReconnect VirtualSystem/ConsoleDisconnectAction*
            VirtualSystem/SsoMethod **/Item[ResourceType=26,32768]",
    },
    IgnoreRule {
        reason: "what every Quorate VM has",
        patterns: "**/Item[Type=balloon,rng,controller,channel,console,video,graphics]",
    },
    IgnoreRule {
        reason: "tuning of the source hosts",
        patterns: "VirtualSystem/NumOfIoThreads VirtualSystem/*MultiQueuesEnabled
            VirtualSystem/TunnelMigration VirtualSystem/IsAutoConverge
            VirtualSystem/IsMigrate* VirtualSystem/MigrationPolicyId VirtualSystem/ParallelMigrations
            VirtualSystem/LeaseDomainId",
    },
    IgnoreRule {
        reason: "a feature that is off, or at its default",
        patterns: "VirtualSystem/Is*=false VirtualSystem/TrustedService=false VirtualSystem/Domain=
            VirtualSystem/Custom*= VirtualSystem/*Properties= VirtualSystem/kernel_*= VirtualSystem/initrd_url=
            VirtualSystem/CpuPinning= VirtualSystem/CpuPinningPolicy=0 VirtualSystem/MigrationSupport=0
            VirtualSystem/Priority=0,1 VirtualSystem/ResumeBehavior=AUTO_RESUME,null VirtualSystem/NumaNodeSection=
            VirtualSystem/Affinity*Section= VirtualSystem/UserDomainsSection= **/Item/SpecParams=
            **/Item/CustomProperties= **/Item/Linked= **/Item[ResourceType=10]/IsReadOnly",
    },
];
