//! Golden bytes: every version of every event ever written still decodes to the same value.
//!
//! A new kind of event needs a sample here and a file in `tests/golden/`; write the file once with
//! `QUORATE_WRITE_GOLDEN=1 cargo nextest run -p statemachine golden` and never change it again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use pnet_base::MacAddr;
use statemachine::command::{HostCandidate, HostFacts};
use statemachine::event::*;
use statemachine::ids::*;
use statemachine::state::*;
use statemachine::{Event, scheduler};
use uuid::Uuid;

use crate::samples;
use crate::samples::users::{account, directory};

fn explanation() -> scheduler::Explanation {
    scheduler::Explanation {
        policy: PolicyName::EvenlyDistributed,
        state_seq: Seq(41),
        considered: 3,
        chosen: Some(HostId(4)),
        filtered: vec![scheduler::FilterCount {
            filter: scheduler::FilterName::Memory,
            hosts: 1,
            reasons: vec!["host2: 4096 MiB wanted, 12 of 2048 MiB free".to_owned()],
        }],
        best: vec![scheduler::RankedHost {
            host: HostId(4),
            name: "host4".to_owned(),
            total: 3,
            units: vec![scheduler::UnitRank {
                unit: scheduler::WeightName::OptimalForEvenDistributionCpu,
                factor: 2,
                score: 125,
                rank: 1,
            }],
        }],
    }
}

fn guest_facts() -> GuestFacts {
    let interface = |name: &str, addresses: &[&str]| GuestInterface {
        name: name.to_owned(),
        mac: Some(MacAddr::new(0x52, 0x54, 0, 1, 2, 3)),
        addresses: addresses.iter().map(|address| address.parse().expect("an address")).collect(),
    };
    GuestFacts {
        hostname: Some("web1".to_owned()),
        os: Some(GuestOs {
            id: Some("debian".to_owned()),
            version_id: Some("12".to_owned()),
            pretty_name: Some("Debian GNU/Linux 12".to_owned()),
            kernel: None,
        }),
        interfaces: [interface("eth0", &["10.0.0.5/24", "fe80::5054:ff:fe01:203/64"]), interface("eth1", &[])].into(),
        filesystems: [GuestFilesystem {
            mountpoint: "/".to_owned(),
            kind: "ext4".to_owned(),
            total_bytes: Some(1 << 30),
        }]
        .into(),
    }
}

/// The facts as they were when the golden bytes were written.
fn at_level_1(facts: HostFacts) -> HostFacts {
    HostFacts { feature_level: 1, ..facts }
}

fn disk_fault() -> DiskFault {
    DiskFault { disk: "root".to_owned(), message: "write of 4096 bytes: no space left".to_owned(), no_space: true }
}

fn progress() -> MigrationProgress {
    MigrationProgress {
        round: 3,
        sent_bytes: 4_000_000_000,
        remaining_bytes: 70_000,
        dirty_bytes_per_second: 600,
        throttle_percent: 20,
        downtime_us: 1_500,
    }
}

fn samples() -> Vec<Event> {
    let vm = VmId(Uuid::from_u128(0x1122_3344_5566_7788_99aa_bbcc_ddee_ff00));
    let (host, token, data_center, cluster) = (HostId(4), TokenId(3), DataCenterId(1), ClusterId(1));
    let boot = BootId(Uuid::from_u128(5));
    let print = Fingerprint([7; 32]);
    let text = || "text".to_owned();
    let spec = || Arc::new(samples::spec());
    vec![
        SiteInitialised { site: SiteId(Uuid::from_u128(9)), name: text(), ca: print, feature_level: 1 }.into(),
        DataCenterCreated { data_center, name: text() }.into(),
        ClusterCreated { cluster, data_center, name: text(), scheduling: SchedulingPolicy::default() }.into(),
        EventsTrimmed { upto: Seq(7_000) }.into(),
        FeatureLevelActivated { level: 2 }.into(),
        VoterCountChanged { voters: 5 }.into(),
        SiteRecovered { generation: 1, host, ca: print }.into(),
        HostFailureDomainChanged { host, domain: text() }.into(),
        TokenCreated { token, purpose: TokenPurpose::Join, secret_hash: [8; 32], expires_ms: 99, note: text() }.into(),
        TokenRevoked { token }.into(),
        TokenUsed { token, host }.into(),
        UserDefined {
            user: account("ann"),
            definition: User {
                full_name: text(),
                groups: [account("ops")].into(),
                disabled: true,
                subject: Some("7".to_owned()),
                password: Some(Sealed(vec![4, 5])),
            },
        }
        .into(),
        UserRemoved { user: account("ann") }.into(),
        TokenCreatorRecorded { token, user: account("ann") }.into(),
        TokenIssuerRecorded { token, user: account("ann") }.into(),
        DirectoryEntryChanged {
            user: account("bob@corp"),
            entry: DirectoryEntry { name: text(), id_filter: Some("(entryUUID=7)".to_owned()) },
        }
        .into(),
        UserAccessRevoked { user: account("bob@corp"), reason: text() }.into(),
        SiteCertificateChanged {
            site: SiteId(Uuid::from_u128(1)),
            certificate: SiteCertificate {
                names: vec!["virt.example.com".to_owned()],
                issuer: "CN=CA".to_owned(),
                fingerprint: "0A:1B".to_owned(),
                not_before_ms: 1000,
                not_after_ms: 2000,
                chain: "PEM".to_owned(),
                key: Sealed(vec![1, 2]),
            },
        }
        .into(),
        SiteCertificateRemoved { site: SiteId(Uuid::from_u128(1)) }.into(),
        TotpEnabled { user: account("ann"), secret: Sealed(vec![1]), step: 7, recovery_codes: vec![Sealed(vec![2])] }
            .into(),
        TotpDisabled { user: account("ann") }.into(),
        TotpCodeAccepted { user: account("ann"), step: 8 }.into(),
        TotpCodeRejected { user: account("ann"), at_ms: 1000 }.into(),
        RecoveryCodeUsed { user: account("ann"), index: 3 }.into(),
        RecoveryCodesReplaced { user: account("ann"), recovery_codes: vec![Sealed(vec![3])] }.into(),
        RequestFailed {
            caller: "user/ann@local".to_owned(),
            user: Some(account("ann")),
            address: Some("192.0.2.1".to_owned()),
            operation: "POST /v1/vms/web/start".to_owned(),
            vm: Some(vm),
            reason: text(),
        }
        .into(),
        SignInFailed { user: Some(account("ann")), address: "192.0.2.1".to_owned(), reason: text() }.into(),
        AuditRecordsDropped { host, count: 980 }.into(),
        TokenAssigned { token, user: account("ann") }.into(),
        RoleGranted { principal: Principal::User(account("ann")), scope: Scope::Vm(vm), role: UserRole::Admin }.into(),
        RoleRevoked { principal: Principal::Group(account("ops")), scope: Scope::Site, role: UserRole::Viewer }.into(),
        DirectoryFiltersChanged {
            name: text(),
            filters: LdapFilters { user_filter: Some("(ou=IT)".to_owned()), group_filter: Some("(cn=v*)".to_owned()) },
        }
        .into(),
        GroupMadeCaseSensitive { group: account("ops@sso") }.into(),
        DirectoryDefined { name: text(), directory: directory().into() }.into(),
        DirectoryRemoved { name: text() }.into(),
        SignedIn {
            token,
            by: SignedInBy::Token(TokenId(2)),
            purpose: TokenPurpose::Viewer,
            secret_hash: [9; 32],
            expires_ms: 98,
            note: text(),
        }
        .into(),
        HostJoined {
            host,
            cluster,
            candidate: HostCandidate { facts: at_level_1(samples::candidate(4).facts), ..samples::candidate(4) },
        }
        .into(),
        CertificateIssued { host, serial: text(), fingerprint: print, not_after_ms: 77 }.into(),
        HostReported { host, counter: 6, facts: at_level_1(samples::facts(5, 4, 2048)) }.into(),
        HostRebooted { host, from: boot, to: BootId(Uuid::from_u128(6)) }.into(),
        HostSuspected { host }.into(),
        HostUnreachable { host }.into(),
        HostRecovered { host }.into(),
        HostMaintenanceRequested { host }.into(),
        HostActivated { host }.into(),
        HostRemoved { host }.into(),
        HostSpmPriorityChanged { host, priority: -1 }.into(),
        HostRenamed { host, name: text() }.into(),
        HostAddressChanged { host, address: "[2001:db8::2]:7443".to_owned() }.into(),
        HostShutdownBegan { host, boot }.into(),
        HostFenced { host, evidence: ReleaseEvidence::Lease }.into(),
        FencingSwitched { armed: false }.into(),
        FenceDevicesChanged { host, devices: vec![samples::fence_device()] }.into(),
        FenceDeviceChecked { host, device: text(), power: PowerAction::On }.into(),
        FenceDeviceHealthChanged { host, device: text(), is_failing: true }.into(),
        HostServiceChanged { host, is_stopped: true }.into(),
        HostWatchdogChanged { host, is_suspended: true }.into(),
        HostPowerOrdered { host, action: PowerAction::Off, by: HostId(5), asked: true }.into(),
        HostPowerAnswered { host, order: Seq(41), outcome: PowerOutcome::Failed(text()) }.into(),
        AffinityGroupDefined {
            group: AffinityGroupId(17),
            definition: AffinityGroup {
                name: text(),
                cluster,
                priority: 70,
                among_vms: Affinity::PreferApart,
                with_hosts: Affinity::Together,
                vms: vec![vm],
                hosts: vec![host],
            },
        }
        .into(),
        AffinityGroupRemoved { group: AffinityGroupId(17) }.into(),
        VmSchedulingChanged {
            vm,
            scheduling: VmScheduling {
                priority: 100,
                labels: [text()].into(),
                eviction: Eviction::Restart,
                probes: probes(),
            },
        }
        .into(),
        HostLabelsChanged { host, labels: [text()].into() }.into(),
        ClusterSchedulingChanged {
            cluster,
            scheduling: SchedulingPolicy::default(),
            options: ClusterOptions { balance: true, ha_reservation: false },
        }
        .into(),
        HostLoadReported { host, counter: 15, busy: true }.into(),
        HostGuestsCalledBack { host }.into(),
        SiteUpgradeOrdered { hosts: [host].into(), reboot: true }.into(),
        HostUpgradeBegan { host, boot }.into(),
        HostUpgradeEnded { host, order: Seq(43), failure: Some(text()) }.into(),
        VmObservedUnwell { vm, epoch: Epoch(42), host, detail: text() }.into(),
        VmDefined { vm, name: text(), cluster, spec: spec(), run_strategy: RunStrategy::Always }.into(),
        VmRenamed { vm, name: text() }.into(),
        VmSpecChanged { vm, spec: spec() }.into(),
        VmRunStrategyChanged { vm, run_strategy: RunStrategy::Halted }.into(),
        VmDeleted { vm }.into(),
        VmDesiredChanged { vm, desired: Desired::Stopped(StopMode::PowerOff) }.into(),
        VmDesiredReset { vm }.into(),
        VmPlaced { vm, explanation: Arc::new(explanation()) }.into(),
        VmPermitGranted { vm, host, boot, release: ReleaseClass::Lease }.into(),
        VmPermitReleased { vm, epoch: Epoch(42), evidence: ReleaseEvidence::BootId }.into(),
        VmObservedStatus { vm, epoch: Epoch(42), host, counter: 8, status: GuestStatus::PausedLease }.into(),
        VmObservedExit { vm, epoch: Epoch(42), host, counter: 9, reason: ExitReason::Lost, detail: text() }.into(),
        VmObservedGuest { vm, epoch: Epoch(42), host, counter: 10, facts: Arc::new(guest_facts()) }.into(),
        VmDesiredPause { vm, paused: true }.into(),
        NetworkDefined {
            name: text(),
            definition: statemachine::network::Network {
                data_center: DataCenterId(1),
                vni: 7,
                subnet: "10.200.0.0/20".parse().unwrap(),
                mtu: 1390,
                nat: true,
                encrypted: true,
                allow: vec!["192.0.2.9/32".parse().unwrap()],
                ipv6_subnet: "fd00:1:2:7::/64".parse().ok(),
            },
        }
        .into(),
        NetworkRemoved { name: text() }.into(),
        AddressAssigned { vm, nic: text(), network: text(), ip: [10, 200, 0, 2].into(), is_fixed: true }.into(),
        AddressReleased { vm, nic: text(), network: text(), ip: [10, 200, 0, 2].into() }.into(),
        HostOverlayChanged { host, index: 3, status: Default::default() }.into(),
        HostFirewallRestored { host }.into(),
        PhysicalNetworkDefined {
            name: text(),
            definition: statemachine::network::PhysicalNetwork {
                data_center: DataCenterId(1),
                vni: 8,
                uplink: Some(text()),
                host_uplinks: vec![(host, text())],
                vlan: Some(20),
                mtu: 1500,
                required: true,
                profiles: [(text(), Default::default())].into(),
            },
        }
        .into(),
        VmLinkChanged { vm, nic: text(), is_up: true }.into(),
        MacPoolChanged { cluster: ClusterId(1), ranges: vec![crate::physical_network_rules::range(1, 9)] }.into(),
        MacAssigned { vm, nic: text(), cluster: ClusterId(1), mac: [0x56, 0x6f, 0, 0, 0, 1].into() }.into(),
        SecurityGroupDefined {
            name: text(),
            definition: statemachine::network::SecurityGroup {
                rules: crate::security_group_rules::rules("in tcp 80-81 from fd00::/64; out any to group db")
                    .into_iter()
                    .collect(),
            },
        }
        .into(),
        SecurityGroupRemoved { name: text() }.into(),
        NicPolicyChanged {
            vm,
            nic: text(),
            policy: statemachine::state::NicPolicy {
                security_groups: [text()].into(),
                rate_in_kbps: 64,
                rate_out_kbps: 65,
                mirror: true,
            },
        }
        .into(),
        NicCaptureStarted { vm, nic: text() }.into(),
        statemachine::event::ExternalEventRecorded {
            origin: text(),
            custom_id: Some(-7),
            severity: statemachine::command::EventSeverity::Alert,
            message: text(),
            vm: Some(vm),
            host: Some(host),
            cluster: None,
            data_center: None,
            domain: None,
            template: None,
        }
        .into(),
        GuestAccessRequested {
            vm,
            operation: statemachine::command::GuestOperation::SetPassword,
            guest_user: Some(text()),
        }
        .into(),
        HostNetworkChangeRequested { host, change: crate::host_network_rules::change() }.into(),
        HostNetworkChangeAdvanced { host, step: statemachine::network::ChangeStep::Confirmed }.into(),
        HostNetworkChangeEnded { host, order: Seq(7), failure: Some(text()) }.into(),
        HostNetworkReported {
            host,
            status: statemachine::network::HostNetworkStatus {
                config: crate::host_network_rules::change().config,
                edited_files: vec![text()],
                is_restored: true,
            },
        }
        .into(),
        NetworkRoleChanged {
            cluster: ClusterId(1),
            role: statemachine::network::NetworkRole::Display,
            subnet: "10.1.0.0/24".parse().ok(),
        }
        .into(),
        MigrationNetworkBypassed { vm, host, why: text() }.into(),
        PortForwardCreated {
            vm,
            protocol: statemachine::network::IpProtocol::Udp,
            port: 8053,
            nic: text(),
            target_port: 53,
        }
        .into(),
        PortForwardRemoved { vm, protocol: statemachine::network::IpProtocol::Udp, port: 8053 }.into(),
        FloatingRangeChanged { network: text(), range: Some(crate::inbound_rules::range()) }.into(),
        FloatingIpCreated { ip: [192, 0, 2, 100].into(), network: text() }.into(),
        FloatingIpAttached { ip: [192, 0, 2, 100].into(), vm, nic: text() }.into(),
        FloatingIpDetached { ip: [192, 0, 2, 100].into(), vm }.into(),
        FloatingIpRemoved { ip: [192, 0, 2, 100].into(), network: text() }.into(),
        ApiAddressChanged { site: Default::default(), address: "192.0.2.10:443".parse().ok() }.into(),
        ApiAddressAssigned { host }.into(),
        ApiAddressReleased { host }.into(),
        ApiAddressActivated { host }.into(),
        ApiAddressFailed { host, why: text() }.into(),
        ClusterChanged {
            cluster: ClusterId(2),
            name: text(),
            settings: ClusterSettings { description: text(), cpu_model: CpuModel::V3, isolated: true },
        }
        .into(),
        ClusterRemoved { cluster: ClusterId(2), name: text() }.into(),
        QuotaChanged {
            cluster: ClusterId(2),
            quota: statemachine::quota::Quota { vcpus: Some(8), memory_mib: None, storage_bytes: Some(1 << 40) },
        }
        .into(),
        HostClusterChanged { host, from: ClusterId(1), to: ClusterId(2) }.into(),
        VmClusterChanged { vm, from: ClusterId(1), to: ClusterId(2) }.into(),
        VmMetadataChanged {
            vm,
            metadata: VmMetadata {
                description: text(),
                comment: "two\nlines".to_owned(),
                tags: ["prod".to_owned()].into(),
                delete_protected: true,
            },
        }
        .into(),
        VmRebootRequested { vm }.into(),
        HostTopologyReported {
            host,
            topology: HostTopology {
                nodes: vec![HostNode {
                    id: 2,
                    cores: vec![vec![0, 4], vec![1]],
                    memory_mib: 1024,
                    huge_2m_mib: 512,
                    huge_1g_mib: 2048,
                }],
            },
        }
        .into(),
        VmPinned {
            vm,
            host,
            pinning: Pinning {
                cpus: vec![1, 3],
                idle_cpus: vec![5],
                host_nodes: vec![2],
                node_memory_mib: 256,
                pages: MemoryPages::Mib2,
            },
        }
        .into(),
        ClusterMemoryPolicyChanged { cluster: ClusterId(2), policy: MemoryPolicy { ballooning: true, ksm: false } }
            .into(),
        DiskClusterAssigned { disk: DiskId(Uuid::from_u128(2)), cluster: ClusterId(2) }.into(),
        AnnotationsChanged { object: statemachine::state::AnnotatedObject::Vm(vm), values: [(text(), text())].into() }
            .into(),
        DataCenterChanged { data_center: DataCenterId(2), name: text() }.into(),
        DataCenterRemoved { data_center: DataCenterId(2), name: text() }.into(),
        InstanceTypeDefined {
            name: text(),
            definition: InstanceType { description: text(), vcpus: 8, memory_mib: 4096 },
        }
        .into(),
        InstanceTypeRemoved { name: text() }.into(),
        CustomRoleDefined {
            name: text(),
            definition: CustomRole { description: text(), permissions: Permission::ALL.map(|(it, ..)| it).into() },
        }
        .into(),
        CustomRoleRemoved { name: text() }.into(),
        CustomRoleGranted {
            principal: Principal::User(Account::user("ann").unwrap()),
            scope: Scope::DataCenter(DataCenterId(2)),
            role: text(),
        }
        .into(),
        CustomRoleRevoked {
            principal: Principal::User(Account::user("ann").unwrap()),
            scope: Scope::Site,
            role: text(),
        }
        .into(),
        TemplateDomainLost { template: Default::default(), name: text(), domain_name: text() }.into(),
        TpmResetOrdered { job: JobId(9) }.into(),
        PoolTpmPolicyChanged { name: text(), keep_tpm: true }.into(),
        JobOwnerRecorded { job: JobId(9), user: Account::user("ann").unwrap() }.into(),
        VmRunOnceChanged { vm, settings: RunOnce { boot_order: Some(vec![text()]), cdroms: Some(vec![text()]) } }
            .into(),
        VmRunOnceInitialized {
            vm,
            first_boot: Some(Box::default()),
            names_nics: true,
            unattend: text(),
            extras: Box::default(),
        }
        .into(),
        VmPermitChanged { vm, epoch: Epoch(42), host, counter: 14, release: ReleaseClass::Lease }.into(),
        VmObservedDiskFault { vm, epoch: Epoch(42), host, counter: 13, fault: Some(disk_fault()) }.into(),
        MigrationStarted {
            vm,
            epoch: Epoch(42),
            from: host,
            to: HostId(5),
            to_boot: boot,
            explanation: Arc::new(explanation()),
        }
        .into(),
        MigrationProgressed { vm, migration: MigrationId(43), host, counter: 11, progress: progress() }.into(),
        MigrationCommitted {
            vm,
            migration: MigrationId(43),
            from: host,
            to: HostId(5),
            boot,
            release: ReleaseClass::Operator,
            counter: 12,
        }
        .into(),
        MigrationAborted {
            vm,
            migration: MigrationId(43),
            from: host,
            to: HostId(5),
            reason: AbortReason::TargetLost,
            detail: text(),
        }
        .into(),
        SpmGranted { data_center, host }.into(),
        SpmReleased { data_center, host }.into(),
        VmDesiredDevices {
            vm,
            epoch: Epoch(40),
            plug: Devices {
                disks: vec![Disk { slot: Some(3), ..Disk::raw("data", "/srv/data.raw") }],
                nics: vec![Nic { slot: Some(22), ..Nic::new("wan", "br1") }],
            },
            unplug: vec![text()],
        }
        .into(),
        VmObservedDevice {
            vm,
            epoch: Epoch(40),
            host,
            counter: 6,
            device: text(),
            word: DeviceReport::NotUnplugged(text()),
        }
        .into(),
        VmDesiredMemory { vm, mib: 512 }.into(),
        VmDesiredSize { vm, epoch: Epoch(40), vcpus: 2, memory_mib: 1024 }.into(),
        SuspensionStarted { vm, epoch: Epoch(42), host }.into(),
        SuspensionCompleted { vm, suspension: MigrationId(43), host, counter: 14, bytes: 200_000_000 }.into(),
        SuspensionAborted { vm, suspension: MigrationId(43), host, reason: AbortReason::Failed, detail: text() }.into(),
        SuspensionDiscarded { vm, suspension: MigrationId(43), host }.into(),
        HostProcessorReported {
            host,
            counter: 6,
            processor: HostProcessor {
                vendor: "AuthenticAMD".to_owned(),
                model_name: text(),
                models: vec![CpuModel::V2, CpuModel::V3],
                fingerprint: "0a1b".to_owned(),
                tsc_khz: 2_000_000,
                scales_tsc: false,
            },
        }
        .into(),
        LeaderChanged { host }.into(),
        WebhookDefined {
            name: "chat".to_owned(),
            webhook: Webhook {
                shown_url: "https://example.com/quorate".to_owned(),
                kinds: BTreeSet::from(["HostFenced".to_owned()]),
                cloud_events: true,
                secret: Sealed(vec![1, 2, 3]),
            },
        }
        .into(),
        WebhookRemoved { name: "chat".to_owned() }.into(),
        WebhookDelivered { name: "chat".to_owned(), upto: Seq(812) }.into(),
        HostMachineReported {
            host,
            counter: 7,
            machine: HostMachine {
                manufacturer: "ACME".to_owned(),
                product: text(),
                product_version: "2".to_owned(),
                serial: "S1".to_owned(),
                os: "Debian GNU/Linux 13 (trixie)".to_owned(),
                kernel: "6.12.0".to_owned(),
                sockets: 2,
                cores: 32,
                memory_mib: 262_144,
                swap_mib: 1024,
                nics: BTreeSet::from([HostNic {
                    name: "eth0".to_owned(),
                    mac: Some(MacAddr::new(2, 0, 0, 0, 0, 1)),
                    speed_mbps: Some(10_000),
                    master: Some("br0".to_owned()),
                    addresses: BTreeSet::from(["192.0.2.11/24".parse().unwrap()]),
                }]),
            },
        }
        .into(),
        ClusterMigrationPolicyChanged {
            cluster,
            policy: MigrationPolicy {
                automatic: Some(false),
                downtime_ms: Some(500),
                mib_per_second: Some(200),
                seconds_per_gib: None,
            },
        }
        .into(),
    ]
    .into_iter()
    .chain(samples::storage::events())
    .chain(samples::projects::events(vm))
    .chain(samples::network_paths::events(host))
    .chain(samples::topology::events(vm))
    .chain(samples::backup::events(vm))
    .chain(samples::host_devices::events(vm))
    .chain(samples::vm_imports::events(vm))
    .chain(samples::luns::events())
    .chain(samples::image_sources::events())
    .chain([Event::from(HostCapabilitiesReported {
        host,
        capabilities: vec![crate::host_capability_rules::missing("landlock")],
    })])
    .chain([
        HostNetworkOptionsRequested { host, options: crate::host_option_rules::options() }.into(),
        HostNetworkOptionsReported { host, options: crate::host_option_rules::options() }.into(),
        statemachine::event::FailoverProfileChanged { profile: statemachine::state::FailoverProfile::Fast }.into(),
        statemachine::event::HostFailoverConfirmed { host, watchdog_timeout_ms: Some(5_000) }.into(),
    ])
    .chain(crate::storage_simulation::encryption::sample_events())
    .chain(crate::storage_simulation::reservations::sample_events(host))
    .chain(samples::power_saving::events(host))
    .chain(crate::shutdown_rules::sample_events(vm, host))
    .chain(crate::storage_simulation::encryption::key_copy_events(host))
    .chain(crate::path_binding_rules::sample_events(vm, host))
    .chain([crate::disk_settings_rules::sample_event()])
    .collect()
}

/// Events that hold a spec of a later layout: (layout, event).
fn samples_of_later_layouts() -> Vec<(u8, Event)> {
    let nic = |id: &str, mac| Nic { mac, ..Nic::new(id, "br0") };
    let nics = vec![nic("lan", None), nic("wan", Some(MacAddr::new(0x52, 0x54, 0, 1, 2, 3)))];
    let image = Disk {
        format: DiskFormat::Qcow2,
        backing: vec![BackingImage { path: "/srv/base.raw".to_owned(), format: DiskFormat::Raw }],
        on_error: OnError::Enospc,
        rate_limit: Some(RateLimit {
            iops: Some(500),
            bytes_per_second: Some(1 << 20),
            burst_iops: Some(50),
            burst_bytes: None,
        }),
        ..Disk::raw("root", "/srv/top.qcow2")
    };
    let first_boot = FirstBoot {
        host_name: "web1".to_owned(),
        user: Some(FirstUser { name: "me".to_owned(), ssh_keys: vec!["ssh-ed25519 AAAA me".to_owned()] }),
        interfaces: vec![Interface {
            nic: "lan".to_owned(),
            addresses: vec!["192.0.2.5/24".to_owned()],
            gateway: Some("192.0.2.1".to_owned()),
        }],
        dns: vec!["192.0.2.2".to_owned()],
        user_data: Some("#!/bin/sh".to_owned()),
    };
    let topology = Topology { sockets: 1, cores: 2, threads: 2 };
    let spec = Arc::new(VmSpec {
        nics,
        disks: vec![image],
        cpu: Cpu { model: CpuModel::V3, topology: Some(topology), weight: Some(50), cap_percent: Some(150) },
        pages: MemoryPages::Mib2,
        first_boot: Some(first_boot),
        on_watchdog: OnWatchdog::InjectNmi,
        on_panic: OnPanic::Pause,
        migration: MigrationPolicy { downtime_ms: Some(20), ..MigrationPolicy::default() },
        ..samples::spec()
    });
    let named = Arc::new(VmSpec { names_cards: true, ..VmSpec::clone(&spec) });
    let vm = VmId(Uuid::from_u128(7));
    vec![(2, VmSpecChanged { vm, spec }.into()), (3, VmSpecChanged { vm, spec: named }.into())]
}

fn golden_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    let text = text.trim();
    (0..text.len() / 2).map(|i| u8::from_str_radix(&text[2 * i..2 * i + 2], 16).expect("hex digits")).collect()
}

#[test]
fn golden_bytes_of_every_event_decode_to_what_they_meant() {
    let write = std::env::var_os("QUORATE_WRITE_GOLDEN").is_some();
    let later = samples_of_later_layouts().into_iter().map(|(layout, event)| (format!(".spec{layout}"), event));
    for (layout, event) in samples().into_iter().map(|event| (String::new(), event)).chain(later) {
        let encoded = event.encode();
        let name = format!("{:03}-{}.v{}{layout}.hex", encoded.kind, event.name(), encoded.version);
        let path = golden_dir().join(name);
        if write && !path.exists() {
            std::fs::create_dir_all(golden_dir()).expect("the tree is writable");
            std::fs::write(&path, hex(&encoded.payload) + "\n").expect("the tree is writable");
        }
        let golden = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
        let stored = EncodedEvent { payload: unhex(&golden), ..encoded.clone() };
        assert_eq!(Event::decode(&stored).as_ref(), Ok(&event), "{}", path.display());
        assert_eq!(stored, encoded, "today's encoding of {} is what was frozen", event.name());
    }
}

#[test]
fn every_event_kind_has_a_sample_and_a_unique_number() {
    let sampled: BTreeSet<_> = samples().iter().map(|event| (event.kind(), event.name())).collect();
    let kinds: BTreeSet<_> = Event::KINDS.iter().copied().collect();
    assert_eq!(sampled, kinds);
    assert_eq!(kinds.iter().map(|(number, _)| number).collect::<BTreeSet<_>>().len(), Event::KINDS.len());
}

#[test]
fn an_unknown_event_kind_is_rejected_with_its_number() {
    let later = EncodedEvent { kind: 9999, version: 1, payload: Vec::new() };
    let error = Event::decode(&later).expect_err("unknown").to_string();
    assert!(error.contains("9999") && error.contains("upgrade"), "{error}");
}

fn probes() -> Vec<Probe> {
    let address = "192.0.2.5:80".parse().expect("an address");
    vec![Probe::Agent, Probe::Tcp { address }, Probe::Http { address, path: "/healthz".to_owned() }]
}
