//! The permissions of every actor for every command, as a golden table. A permission change shows as a changed line of
//! `rights.txt`.
//!
//! A new command needs a sample here. `QUORATE_WRITE_RIGHTS=1 cargo nextest run -p statemachine rights` regenerates the
//! table.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::Path;

use statemachine::command::*;
use statemachine::event::ReleaseEvidence;
use statemachine::fold::{Decision, Fold};
use statemachine::ids::*;
use statemachine::rejection::Rejection;
use statemachine::state::*;

use crate::cluster::Cluster;
use crate::inbound_rules::{range, tcp};
use crate::samples;
use crate::samples::users::{account, directory};

/// One sample of each command. Commands about a host are about `host`, which is also the SPM.
fn samples(cluster: &mut Cluster, host: HostId) -> Vec<Command> {
    let report = cluster.report(host);
    let Host { facts, .. } = cluster.fold.state.hosts.get(&host).expect("joined").clone();
    let (vm, epoch, data_center) = (cluster.vm("web"), Epoch(1), DataCenterId(1));
    let (migration, suspension, boot) = (MigrationId(1), MigrationId(1), facts.boot);
    let (secret_hash, fingerprint, ca) = ([1; 32], Fingerprint([1; 32]), Fingerprint([1; 32]));
    let text = String::new;
    let ann = || account("ann");
    let processor = HostProcessor {
        vendor: text(),
        model_name: text(),
        models: Vec::new(),
        fingerprint: text(),
        tsc_khz: 1,
        scales_tsc: false,
    };
    let device = FenceDevice { name: text(), agent: text(), options: [].into(), secrets: [].into(), order: 1 };
    let device = Box::new(device);
    let considered = |placement| Command::PlaceWithPreflight { placement, preflight_failures: Vec::new() };
    vec![
        Cluster::init_command(),
        Command::SiteRecover { generation: 1, ca },
        Command::VoterCount { voters: 3 },
        Command::FeatureLevelActivate { level: 1 },
        Command::EventsTrim { upto: Seq(1) },
        Command::SiteUpgrade { hosts: [].into(), reboot: false },
        Command::SiteUpgradeStop,
        Command::HostUpgrade { host },
        Command::ReportUpgrade { host, request_seq: Seq(1), failure: None },
        Command::ClusterMigrationPolicy { cluster: ClusterId(1), policy: MigrationPolicy::default() },
        Command::TokenCreate { purpose: TokenPurpose::Admin, secret_hash, ttl_ms: 1, note: text() },
        Command::TokenRevoke { token: TokenId(1) },
        Command::SignIn { secret_hash },
        Command::SignOut,
        Command::UserSet { user: ann(), change: UserChange::default() },
        Command::UserRemove { user: ann() },
        Command::UserSignIn { secret_hash, proof: AuthProof::Password(Sealed::default()) },
        Command::UserTokenCreate { user: ann(), secret_hash, ttl_ms: 1, note: text() },
        Command::PasswordChange { old: Sealed::default(), new: Sealed::default() },
        AuthCommand::CertificateSet { certificate: SiteCertificate::default() }.into(),
        AuthCommand::CertificateRemove.into(),
        AuthCommand::TotpReset { user: ann() }.into(),
        with_credentials(AccountAction::Login { secret_hash }),
        with_credentials(AccountAction::TotpDisable),
        Command::RoleSet { principal: Principal::User(ann()), scope: Scope::Vm(vm), role: None },
        Command::DirectorySet { name: text(), directory: directory().into() },
        Command::DirectoryRemove { name: text() },
        Command::DirectoryFiltersSet { name: text(), filters: LdapFilters::default() },
        Command::DirectoryUserSync { user: ann(), subject: None, status: DirectoryStatus::Missing },
        Command::ReportAudit { host, records: Vec::new(), dropped: 1 },
        Command::UserAdd { user: ann(), change: UserChange::default() },
        Command::SpmGrant { data_center, host },
        Command::SpmRelease { data_center },
        Command::HostJoin { secret_hash, candidate: Cluster::candidate(9) },
        Command::CertificateIssue { host, serial: text(), fingerprint, not_after_ms: 1 },
        Command::HostMaintenance { host },
        Command::HostActivate { host },
        Command::HostFailBack { host },
        Command::VmProbeFailed { vm, epoch: Epoch(1), detail: text() },
        Command::HostRemove { host },
        Command::HostChange { host, change: HostChange::default() },
        Command::HostRename { host, name: text() },
        Command::HostSetAddress { host, address: text() },
        Command::HostSuspect { host },
        Command::HostLost { host },
        Command::HostRecover { host },
        Command::HostShutDown { host, boot },
        Command::HostFence { host, lost_at: Seq(1), evidence: ReleaseEvidence::Lease },
        Command::HostConfirmOff { host },
        Command::FencingSwitch { armed: false },
        Command::FenceDeviceSet { host, device: device.clone() },
        Command::FenceDeviceHealth { host, device: device.clone(), is_failing: true },
        Command::ReportService { host, boot, is_stopped: true },
        Command::ReportWatchdog { host, disarmed_at: Seq(1), is_suspended: true },
        Command::FailoverProfileSet { profile: statemachine::state::FailoverProfile::Fast },
        Command::ReportFailoverTimers { host, boot, setting_seq: Seq(1), watchdog_timeout_ms: None },
        Command::FenceDeviceCheck { host, device, power: PowerAction::On },
        Command::FenceDeviceRemove { host, name: text() },
        Command::HostPower { host, action: PowerAction::On, proxy_host: None },
        Command::ReportPower { proxy_host: host, host, request_seq: Seq(1), outcome: PowerOutcome::Done },
        Command::ClusterSchedule { cluster: ClusterId(1), change: ClusterSchedulingChange::default() },
        Command::AffinityGroupCreate { name: text(), cluster: None, change: AffinityGroupChange::default() },
        Command::AffinityGroupChange { group: AffinityGroupId(1), change: AffinityGroupChange::default() },
        Command::AffinityGroupRemove { group: AffinityGroupId(1) },
        Command::HostLabels { host, labels: [].into() },
        Command::VmSchedule {
            subject: VmSubject::Change { vm, change: Box::default() },
            scheduling: VmSchedulingChange::default(),
        },
        Command::ReportLoad { report, busy: true },
        Command::ReportHost { report, facts },
        Command::ReportCpu { report, processor },
        Command::ReportMachine { report, machine: Box::default() },
        Command::LeaderChange { host },
        Command::WebhookSet {
            name: "chat".to_owned(),
            webhook: Box::new(Webhook {
                shown_url: "https://example.com".to_owned(),
                kinds: [].into(),
                cloud_events: false,
                secret: Sealed::default(),
            }),
        },
        Command::WebhookRemove { name: "chat".to_owned() },
        Command::WebhookAdvance { name: "chat".to_owned(), from: Seq(1), upto: Seq(2) },
        Command::WebhookResend { name: "chat".to_owned(), after: Seq(1) },
        Command::VmDefine { name: text(), cluster: None, spec: VmSpec::default(), run_strategy: RunStrategy::Manual },
        Command::VmChange { vm, change: VmChange::default() },
        Command::VmDelete { vm },
        Command::VmStart { vm, host: None },
        considered(PlacementCommand::Start { vm, host: None }),
        Command::VmRunOnce {
            vm,
            host: None,
            settings: RunOnce { boot_order: None, cdroms: Some(vec![text()]) },
            preflight_failures: Vec::new(),
        },
        Command::VmRunOnceInitialize {
            vm,
            host: None,
            settings: RunOnce::default(),
            initialization: Box::default(),
            preflight_failures: Vec::new(),
        },
        Command::Atomic {
            parts: vec![statemachine::command::AtomicPart::VmMetadata { vm, change: Default::default() }],
        },
        InventoryCommand::QuotaChange { cluster: ClusterId(1), change: Default::default() }.into(),
        Command::from(statemachine::command::StorageCommand::DiskCreate {
            disk: NewDisk::default(),
            from: DiskOrigin::Blank,
        })
        .encrypted_if(true),
        Command::KeepTpm {
            copy: statemachine::command::VmCopy::Template {
                name: text(),
                note: text(),
                from: statemachine::command::CloneSource::Vm(vm),
                domain: None,
                seal: false,
            },
        },
        Command::VmPlace { vm },
        considered(PlacementCommand::Place { vm }),
        Command::VmMigrate { vm, host: None },
        considered(PlacementCommand::Migrate { vm, host: None }),
        Command::VmCancelMigration { vm },
        Command::VmStop { vm, mode: StopMode::Shutdown },
        Command::VmReset { vm },
        Command::VmPause { vm, paused: true },
        Command::VmSuspend { vm },
        Command::VmMemory { vm, mib: 1 },
        Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::Up },
        Command::ReportVmExited { report, vm, epoch, reason: ExitReason::Lost, detail: text() },
        Command::ReportVmGuest { report, vm, epoch, facts: GuestFacts::default().into() },
        Command::ReportVmReleaseClass { report, vm, epoch, release: ReleaseClass::Lease },
        Command::VmShutdown { vm, reboot: false, timeout_s: 600 },
        Command::ReportVmShutdownTimeout { report, vm, epoch, desired_at: statemachine::Seq(1), timeout_ms: 60_000 },
        Command::ReportVmDiskFault { report, vm, epoch, fault: None },
        Command::ReportVmDevice { report, vm, epoch, device: text(), device_report: DeviceReport::Plugged },
        Command::ReportMigrationProgress { report, vm, migration, progress: MigrationProgress::default() },
        Command::ReportMigrationLoaded { report, vm, migration },
        Command::ReportMigrationFailed { report, vm, migration, detail: text() },
        Command::ReportVmSuspended { report, vm, suspension, bytes: 1 },
        Command::ReportSuspensionFailed { report, vm, suspension, detail: text() },
        Command::NetworkCreate { name: text(), settings: NetworkSettings::default() },
        Command::NetworkChange { name: text(), settings: NetworkSettings::default() },
        Command::NetworkRemove { name: text() },
        Command::ReportOverlay { host, boot, status: Box::default() },
        Command::ReportFirewallRestored { host },
        Command::ReportCapabilities { host, boot, capabilities: Vec::new() },
        Command::TokenIssuersRecover { token: TokenId(1), issuers: Vec::new(), was_issuer_removed: false },
        Command::ReportVmPaths { host, vm, epoch: None, files: Default::default() },
        Command::VmRebind { vm, host, files: Default::default() },
        Command::ReportTopology { host, boot, topology: Default::default() },
        Command::PhysicalNetworkCreate { name: text(), settings: Default::default() },
        Command::PhysicalNetworkChange { name: text(), settings: Default::default() },
        Command::NicProfileSet { network: text(), name: text(), settings: None },
        Command::BridgeAdopt { bridge: text(), network: text(), mtu: 1500 },
        Command::MacPoolSet { cluster: statemachine::ClusterId(1), ranges: Vec::new() },
        Command::VmLink { vm, nic: text(), is_up: true },
        TrafficCommand::GroupCreate { name: text(), rules: Vec::new() }.into(),
        TrafficCommand::GroupChange { name: text(), allow: Vec::new(), revoke: Vec::new() }.into(),
        TrafficCommand::GroupRemove { name: text() }.into(),
        TrafficCommand::NicChange { vm, nic: text(), change: Default::default() }.into(),
        TrafficCommand::Capture { vm, nic: text() }.into(),
        HostNetworkCommand::Change { host, change: crate::host_network_rules::change(), expected: None }.into(),
        HostNetworkCommand::Confirm { host }.into(),
        HostNetworkCommand::Cancel { host }.into(),
        HostNetworkCommand::RoleSet {
            cluster: statemachine::ClusterId(1),
            role: statemachine::network::NetworkRole::Storage,
            subnet: None,
        }
        .into(),
        HostNetworkCommand::ReportChecked { host, request_seq: Seq(1) }.into(),
        HostNetworkCommand::Report { host, status: Default::default(), outcome: None }.into(),
        HostNetworkCommand::ReportMigrationBypass { host, vm, why: text() }.into(),
        HostNetworkCommand::ChangeWithOptions {
            host,
            change: crate::host_network_rules::change(),
            options: crate::host_option_rules::options(),
            expected: None,
            expected_options: None,
        }
        .into(),
        HostNetworkCommand::ReportWithOptions {
            host,
            status: Default::default(),
            options: Default::default(),
            outcome: None,
        }
        .into(),
        InboundCommand::ForwardCreate { port: tcp(80), to: NicSelector { vm, nic: None }, target_port: 80 }.into(),
        InboundCommand::ForwardRemove { port: tcp(80) }.into(),
        InboundCommand::RangeSet { network: text(), range: Some(range()) }.into(),
        InboundCommand::FloatingCreate { network: None, ip: None, to: None }.into(),
        InboundCommand::FloatingAttach { ip: range().first, to: Some(NicSelector { vm, nic: Some(text()) }) }.into(),
        InboundCommand::FloatingRemove { ip: range().first }.into(),
        InboundCommand::ApiSet { address: None }.into(),
        InboundCommand::ApiAssign { host }.into(),
        InboundCommand::ApiReport { host, since: Seq(1), report: ApiReport::Active }.into(),
        InventoryCommand::ClusterCreate { name: text(), settings: ClusterSettings::default(), data_center: None }
            .into(),
        InventoryCommand::ClusterChange {
            cluster: ClusterId(1),
            name: None,
            description: None,
            cpu_model: None,
            isolated: None,
        }
        .into(),
        InventoryCommand::ClusterRemove { cluster: ClusterId(1) }.into(),
        InventoryCommand::QuotaSet { cluster: ClusterId(1), quota: Default::default() }.into(),
        InventoryCommand::MemoryPolicySet { cluster: ClusterId(1), ballooning: Some(true), ksm: None }.into(),
        InventoryCommand::HostClusterSet { host, cluster: ClusterId(1) }.into(),
        InventoryCommand::VmClusterSet { vm, cluster: ClusterId(1) }.into(),
        InventoryCommand::Annotate { object: statemachine::state::AnnotatedObject::Vm(vm), values: Default::default() }
            .into(),
        InventoryCommand::VmMetadataSet { vm, change: VmMetadataChange::default() }.into(),
        InventoryCommand::VmReboot { vm }.into(),
        InventoryCommand::ExternalEventRecord { event: Default::default() }.into(),
        InventoryCommand::PoolVmAdd { pool: text(), vm, is_taken: true, allows_reset: true }.into(),
        InventoryCommand::GuestAccess {
            vm,
            operation: statemachine::command::GuestOperation::SetPassword,
            guest_user: None,
        }
        .into(),
        InventoryCommand::VmClone {
            cluster: ClusterId(1),
            name: text(),
            from: CloneSource::Vm(vm),
            full: true,
            domain: None,
            change: Box::default(),
        }
        .into(),
        InventoryCommand::DataCenterCreate { name: text() }.into(),
        InventoryCommand::DataCenterRename { data_center: DataCenterId(1), name: text() }.into(),
        InventoryCommand::DataCenterRemove { data_center: DataCenterId(1) }.into(),
        InventoryCommand::DomainDataCenterSet { domain: Default::default(), data_center: DataCenterId(1) }.into(),
        InventoryCommand::InstanceTypeSet {
            name: text(),
            is_new: true,
            description: None,
            vcpus: None,
            memory_mib: None,
        }
        .into(),
        InventoryCommand::InstanceTypeRemove { name: text() }.into(),
        InventoryCommand::CustomRoleSet { name: text(), is_new: true, description: None, permissions: None }.into(),
        InventoryCommand::CustomRoleRemove { name: text() }.into(),
        InventoryCommand::CustomRoleGrant {
            role: text(),
            principal: Principal::User(samples::users::account("ann")),
            scope: Scope::Site,
            is_granted: true,
        }
        .into(),
        InventoryCommand::CreateWithId {
            id: uuid::Uuid::from_u128(7),
            object: NewObject::Disk { disk: NewDisk::default(), from: DiskOrigin::Blank },
        }
        .into(),
    ]
    .into_iter()
    .chain(samples::storage::commands(host, vm).into_iter().map(Command::from))
    .chain(samples::projects::commands(vm))
    .chain(samples::network_paths::commands(host))
    .chain(samples::topology::commands(vm))
    .chain(samples::host_devices::commands(host, boot))
    .chain(samples::power_saving::commands(host))
    .chain(samples::vm_imports::commands(vm))
    .chain(samples::luns::commands())
    .chain(samples::image_sources::commands().into_iter().map(Command::from))
    .chain(samples::backup::commands(host, vm).into_iter().map(Command::from))
    .collect()
}

fn with_credentials(action: AccountAction) -> Command {
    AuthCommand::WithCredentials { proof: AuthProof::Password(Sealed::default()), code: None, action }.into()
}

/// The name that serde gives the variant, which stays when the Rust name changes.
fn variant(value: &impl serde::Serialize) -> String {
    match serde_json::to_value(value).unwrap() {
        serde_json::Value::String(name) => name,
        object => object.as_object().unwrap().keys().next().unwrap().clone(),
    }
}

/// The variant names of `T`, parsed from serde's error for an unknown variant.
fn variants<T: serde::de::DeserializeOwned + Debug>() -> BTreeSet<String> {
    let error = serde_json::from_str::<T>(r#""None""#).expect_err("there is no such command").to_string();
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

/// Whether `actor` is authorized to submit this command through the host `origin`, regardless of its result.
fn may(cluster: &Cluster, actor: &Actor, origin: HostId, command: &Command) -> bool {
    let before_the_site = Fold::default();
    let begins = matches!(command, Command::SiteInit { .. });
    let fold = if begins { &before_the_site } else { &cluster.fold };
    let decision = fold.decide(&cluster.request(actor.clone(), origin, command.clone()), cluster.clock_ms);
    !matches!(decision, Decision::Rejected(Rejection::Forbidden { .. }))
}

/// Creates a user with this role, and returns an actor that uses their API token.
fn user(cluster: &mut Cluster, name: &str, role: UserRole, scope: Scope) -> Actor {
    let (user, secret_hash) = (account(name), Fingerprint::compute(name.as_bytes()).0);
    for command in [
        Command::UserSet {
            user: user.clone(),
            change: UserChange { password: Some(Sealed::default()), ..UserChange::default() },
        },
        Command::RoleSet { principal: Principal::User(user.clone()), scope, role: Some(role) },
        Command::UserTokenCreate { user: user.clone(), secret_hash, ttl_ms: 60_000, note: String::new() },
    ] {
        cluster.root(command).expect("root may");
    }
    Actor::User { name: user, token: Some(TokenId(cluster.fold.head.seq.0)), address: None }
}

#[test]
fn permissions_match_the_golden_table() {
    let mut cluster = Cluster::of(2);
    let [leader, host] = [cluster.host(0), cluster.host(1)];
    cluster.duty(Command::SpmGrant { data_center: DataCenterId(1), host }).expect("it is up");
    let purposes = [TokenPurpose::Admin, TokenPurpose::Operator, TokenPurpose::Viewer, TokenPurpose::Join];
    let [admin, operator, viewer, join] = purposes.map(|purpose| {
        let secret_hash = cluster.token(purpose, 60_000);
        Actor::Token(cluster.fold.state.token_by_hash(&secret_hash).expect("just made").0)
    });
    let [web, db] = ["web", "db"].map(|name| {
        cluster.root(Cluster::define(name, 1, 64, RunStrategy::Manual)).expect("a VM");
        Scope::Vm(cluster.vm(name))
    });
    let actors = [
        ("root", Actor::Root(leader), leader),
        ("admin", admin, leader),
        ("operator", operator, leader),
        ("viewer", viewer, leader),
        ("join", join, leader),
        ("duty", Actor::LeaderTask(leader), leader),
        ("itself", Actor::Host(host), host),
        ("other", Actor::Host(leader), leader),
        ("joiner", Actor::JoiningHost, leader),
        ("site", user(&mut cluster, "ann", UserRole::Admin, Scope::Site), leader),
        ("cluster", user(&mut cluster, "bob", UserRole::Admin, Scope::Cluster(ClusterId(1))), leader),
        ("vm", user(&mut cluster, "cem", UserRole::Admin, web), leader),
        ("vm-op", user(&mut cluster, "dan", UserRole::Operator, web), leader),
        ("beside", user(&mut cluster, "eve", UserRole::Admin, db), leader),
        ("arriving", Actor::User { name: account("ann"), token: None, address: None }, leader),
    ];
    let samples = samples(&mut cluster, host);
    assert_eq!(
        samples.iter().map(variant).collect::<BTreeSet<_>>(),
        variants::<Command>(),
        "each command has a sample"
    );
    let of_storage = samples::storage::commands(host, cluster.vm("web"));
    let of_images = samples::image_sources::commands();
    assert_eq!(of_storage.iter().chain(&of_images).map(variant).collect::<BTreeSet<_>>(), variants::<StorageCommand>());
    let of_backup = samples::backup::commands(host, cluster.vm("web"));
    assert_eq!(of_backup.iter().map(variant).collect::<BTreeSet<_>>(), variants::<BackupCommand>());

    let line = |name: &str, cells: Vec<&str>| {
        let cells: String = cells.iter().map(|cell| format!("{cell:<9}")).collect();
        format!("{name:<26}{cells}").trim_end().to_owned() + "\n"
    };
    let mut table = "Who may give which command: by a token (admin, operator, viewer, join), as the leader's duty, as the host that it is about (itself),\n\
                     as another host, or as a machine that joins; as a user who is admin of the site, the cluster or the VM, its operator (vm-op), admin of\n\
                     another VM (beside), or not signed in yet (arriving).\n\n"
        .to_owned();
    table += &line("", actors.iter().map(|(name, ..)| *name).collect());
    for command in &samples {
        let name = match command {
            Command::PlaceWithPreflight { placement, .. } => format!("Considered {}", variant(placement)),
            Command::Storage(command) => format!("Storage {}", variant(command)),
            Command::Backup(command) => match &**command {
                BackupCommand::Site(command) => format!("SiteBackup {}", variant(command)),
                BackupCommand::Standby(command) => format!("Standby {}", variant(command)),
                command => format!("Backup {}", variant(command)),
            },
            Command::Project(command) => format!("Project {}", variant(command)),
            Command::Traffic(command) => format!("Traffic {}", variant(command)),
            Command::Inbound(command) => format!("Inbound {}", variant(command)),
            Command::Inventory(command) => format!("Inventory {}", variant(command)),
            Command::Auth(command) => match &**command {
                AuthCommand::WithCredentials { action, .. } => format!("Auth {}", variant(action)),
                command => format!("Auth {}", variant(command)),
            },
            Command::HostNetwork(command) => format!("HostNetwork {}", variant(command)),
            Command::PowerSaving(command) => format!("PowerSaving {}", variant(command)),
            Command::VmImport(command) => format!("VmImport {}", variant(command)),
            Command::HostDevice(command) => format!("HostDevice {}", variant(command)),
            Command::Lun(command) => format!("Lun {}", variant(command)),
            _ => variant(command),
        };
        let cell = |(_, actor, origin): &(_, _, _)| if may(&cluster, actor, *origin, command) { "yes" } else { "-" };
        table += &line(&name, actors.iter().map(cell).collect());
        for forged in [Actor::Root(host), Actor::Host(host), Actor::LeaderTask(host)] {
            assert!(!may(&cluster, &forged, leader, command), "{name} by {forged:?} through another host");
        }
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rights.txt");
    if std::env::var_os("QUORATE_WRITE_RIGHTS").is_some() {
        std::fs::write(&path, &table).expect("the tree is writable");
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(table, golden, "permissions changed; if that is intended, see the top of this file");
}

#[test]
fn a_witness_only_reports_on_itself_leaves_and_recovers() {
    let (mut cluster, witness) = crate::witness_rules::site_with_witness(2);
    let other = cluster.host(1);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a VM");
    let secret_hash = cluster.token(TokenPurpose::Admin, 60_000);
    let token = cluster.fold.state.token_by_hash(&secret_hash).expect("just made").0;
    let claimed = [
        Actor::Token(token),
        Actor::TokenFrom(token, std::net::Ipv4Addr::LOCALHOST.into()),
        user(&mut cluster, "ann", UserRole::Admin, Scope::Site),
        Actor::User { name: account("ann"), token: None, address: None },
        Actor::JoiningHost,
        Actor::Root(other),
        Actor::Host(other),
        Actor::LeaderTask(other),
    ];
    let (about_itself, about_other) = (samples(&mut cluster, witness), samples(&mut cluster, other));
    let allowed = |actor: &Actor, commands: &[Command]| {
        let commands = commands.iter().filter(|command| may(&cluster, actor, witness, command));
        // `may` decides `SiteInit` without a site, and therefore without a witness.
        let names: BTreeSet<String> = commands.map(variant).filter(|name| name != "SiteInit").collect();
        names.into_iter().collect::<Vec<_>>().join(" ")
    };
    assert_eq!(allowed(&Actor::Root(witness), &about_itself), "HostMaintenance HostRemove");
    assert_eq!(allowed(&Actor::LeaderTask(witness), &about_itself), "SiteRecover");
    assert_eq!(
        allowed(&Actor::Host(witness), &about_itself),
        "HostNetwork HostShutDown ReportAudit ReportHost ReportLoad ReportMachine ReportProcessor ReportService \
         ReportUpgrade ReportWatchdog"
    );
    for actor in &claimed {
        assert_eq!(allowed(actor, &about_itself), "", "{actor:?}");
    }
    for actor in claimed.into_iter().chain([Actor::Root(witness), Actor::Host(witness)]) {
        assert_eq!(allowed(&actor, &about_other), "", "{actor:?}");
    }
}
