//! A host of a site: its [`Member`], and the tasks that run on it for guests, leases and the leader role.
//!
//! The channels that connect these tasks are created here: lease heartbeats list the agent's guests, and the agent acts
//! on the lease's grants.

use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use consensus::node::PeerHandler;
use consensus::store::event_store::EventStore;
use consensus::transport::PeerKind;
use hostd_agent::host_network::{HostNetwork, HostNetworkHandler, LldpService};
use hostd_agent::memory::{self, MemoryStatus};
use hostd_agent::network::{CheckHandler, ConnectionHandler, FlowHandler, Networks, PathCheckHandler};
use hostd_agent::pinning::{self, MisplacedVcpus};
use hostd_api::chart::HistoryQuery;
use hostd_api::health::SiteHealth;
use hostd_api::task::TaskLog;
use hostd_node::address_report::{self, AddressHandler};
use hostd_node::sealing_keys::SealingKeysHandler;
use hostd_node::task_report::{self, TaskReportHandler};
use statemachine::command::HostFacts;
use storage::volumes::Volumes;
use thiserror::Error;
use tokio::sync::watch;

use crate::admit::JoinHandler;
use crate::alarm_times::AlarmTimes;
use crate::ca::KeyHandler;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::drain::Drain;
use crate::facts::{self, FactsError};
use crate::grants::wire::HEARTBEAT;
use crate::grants::{self, Grants};
use crate::history_alarm::{self, WarehouseFailureCount};
use crate::leader_tasks::{self, LeaderTasksHandle};
use crate::lease::{self, LeaseConfig, LeaseHandle};
use crate::member::Member;
use crate::migration::https::HttpsDialer;
use crate::peer::{Router, kind};
use crate::power;
use crate::power::agents::FenceAgents;
use crate::power::checks::{self, FenceDeviceChecks};
use crate::power::secrets::SecretsHandler;
use crate::reconcile::path_binding::FileIdentityHandler;
use crate::reconcile::preflight::{Preflight, PreflightHandler};
use crate::reconcile::probe_handover::PassedProbesHandler;
use crate::reconcile::{self, AgentConfig, AgentError, AgentHandle};
use crate::renewal;
use crate::renewal::issue::RenewalHandler;
use crate::rows::SharedRowFeed;
use crate::samples::warehouse::{HistoryHandler, WarehouseClient};
use crate::samples::{self, Sampler};
use crate::sign_in::SignInTracker;
use crate::site_certificate::ServedCertificate;
use crate::site_import::ImportRuns;
use crate::storage::resolve::DiskResolver;
use crate::storage::{ClusterClient, Storage};
use crate::stream::log::LogSource;
use crate::stream::rendered::RenderedLog;
use crate::upgrade::Upgrades;
use crate::users::totp::TotpHandler;
use crate::users::{DirectoryHandler, recheck, token_issuers};
use crate::watchdog;
use crate::webhooks::WebhookStatus;

#[derive(Debug, Error)]
pub enum HostError {
    #[error(transparent)]
    Facts(#[from] FactsError),
    #[error(transparent)]
    Agent(#[from] AgentError),
}

pub struct Host {
    pub member: Arc<Member>,
    /// The event log, rendered for subscribers.
    pub events: Arc<RenderedLog<LogSource>>,
    /// The live rows for user interfaces.
    pub ui_row_feed: SharedRowFeed,
    /// The recent events of tasks. Each request for tasks brings it up to date.
    pub(crate) task_log: tokio::sync::Mutex<TaskLog>,
    pub(crate) alarm_times: std::sync::Mutex<AlarmTimes>,
    /// The last health summary, and when it expires.
    pub(crate) cached_health: tokio::sync::Mutex<Option<(tokio::time::Instant, SiteHealth)>>,
    pub agent: Arc<AgentHandle>,
    pub storage: Arc<Storage>,
    pub(crate) networks: Networks,
    pub(crate) import_runs: ImportRuns,
    lldp: LldpService,
    pub(crate) memory_status: watch::Receiver<MemoryStatus>,
    pub(crate) misplaced_vcpus: watch::Receiver<MisplacedVcpus>,
    pub drain: Arc<Drain>,
    /// Preflight checks of whether this host can run a guest.
    pub preflight: Arc<Preflight>,
    pub lease: LeaseHandle,
    pub grants: Arc<Grants>,
    pub leader_tasks: LeaderTasksHandle,
    /// Pending sign-in links and sign-in rate limits.
    pub sign_ins: SignInTracker,
    /// The certificate for the site's own DNS names.
    pub site_certificate: Arc<ServedCertificate>,
    /// The status of failing webhook deliveries.
    pub webhooks: Arc<WebhookStatus>,
    /// The latest fence device test results.
    pub fence_device_checks: Arc<FenceDeviceChecks>,
    /// This host's latest sample. Older samples are in `samples_directory`.
    pub latest_sample: samples::LatestSample,
    pub samples_directory: PathBuf,
    /// The client for usage history that is older than the samples.
    pub warehouse: WarehouseClient,
    pub(crate) warehouse_failures: watch::Receiver<WarehouseFailureCount>,
    /// The status of the watchdog that enforces this host's leases.
    pub watchdog: watch::Receiver<::watchdog::WatchdogStatus>,
    /// The handlers of [`Host::add_peer_route`].
    extra_peer_routes: std::sync::Mutex<Vec<(PeerKind, Arc<dyn PeerHandler>)>>,
    /// Keeps the channel open for the lease and the agent, which stop after the task that updates it.
    _facts_sender: watch::Sender<HostFacts>,
}

impl Host {
    /// Starts all tasks, and starts serving requests from other hosts.
    pub async fn start(config: &Config, member: Arc<Member>) -> Result<Host, HostError> {
        let cluster: Arc<dyn Cluster> = Arc::new(member.node().clone());
        let grants = Grants::spawn(grants::lease_manager::Timers::from(config), cluster.clone());
        let volumes = Arc::new(Volumes::new(config.run_dir.join("volumes")));
        let disk_resolver = DiskResolver::new(volumes.clone(), cluster.watch_fold());
        let networks = Networks::new(config, cluster.host(), cluster.watch_fold());
        let agent_config =
            AgentConfig { resolver: disk_resolver.clone(), networks: networks.clone(), ..AgentConfig::from(config) };
        let preflight = Arc::new(Preflight::from(&agent_config));
        let lldp = LldpService::default();
        member.node().set_peer_handler(Arc::new(peer_router(config, &member, &grants, &preflight, &networks, &lldp)));
        let driver = member.tasks().clone();
        driver.spawn(renewal::task(member.clone(), grants.clone()));
        driver.spawn(power::task(cluster.clone(), Arc::new(FenceAgents::default())));

        driver.spawn(address_report::task(member.clone()));
        driver.spawn(task_report::task(member.clone()));
        driver.spawn(hostd_node::sealing_keys::task(member.clone()));
        let site_certificate = Arc::new(ServedCertificate::default());
        driver.spawn(site_certificate.clone().task(member.clone()));
        let fence_device_checks = Arc::new(FenceDeviceChecks::default());
        driver.spawn(checks::task(member.clone(), fence_device_checks.clone()));

        let watchdog =
            watchdog::watch_status(::watchdog::socket_path(&config.run_dir), member.cancel_token().clone()).await;
        let facts =
            facts::collect(config, watchdog::timeout_ms(&watchdog.borrow())).inspect_err(|_| grants.shutdown())?;
        let (guest_sender, guests) = reconcile::guest_channel();
        let (facts_sender, facts) = watch::channel(facts);
        driver.spawn(watchdog::facts_task(watchdog.clone(), facts_sender.clone()));
        let lease = lease::spawn(LeaseConfig::new(config, facts.clone()), cluster.clone(), guests);
        let boot = facts.borrow().boot;
        driver.spawn(power::service::task(cluster.clone(), boot));
        driver.spawn(hostd_node::capabilities::task(cluster.clone(), boot));
        let upgrades = Upgrades { command: config.upgrade.command.clone(), directory: config.upgrade_dir(), boot };
        driver.spawn(upgrades.task(cluster.clone(), lease.grant()));
        let suspension = ::watchdog::suspension::Suspension::new(&config.run_dir);
        driver.spawn(watchdog::suspension::task(cluster.clone(), lease.grant(), suspension));
        let failover_timer_files = ::watchdog::terms::TimerFiles::new(&config.run_dir);
        driver.spawn(watchdog::terms::task(cluster.clone(), lease.terms(), failover_timer_files, boot));
        networks.tasks(cluster.clone(), lease.grant(), boot).into_iter().for_each(|task| driver.spawn(task));
        driver.spawn(HostNetwork::new(config, member.clone(), networks.clone()).task());
        driver.spawn(lldp.clone().task());
        let (channels, compression) = (config.migration.connections, config.migration.compression);
        let dialer = Arc::new(HttpsDialer { member: member.clone(), channels, compression });
        let agent =
            reconcile::start(&driver, agent_config, dialer, cluster.clone(), facts, lease.grant(), guest_sender).await;
        let agent = Arc::new(agent.inspect_err(|_| {
            // The caller stops the node next, which these tasks must not outlive.
            grants.shutdown();
            lease.shutdown();
        })?);
        let misplaced_vcpus = pinning::start(&driver, cluster.clone(), agent.clone(), boot, &config.run_dir);
        reconcile::host_devices::start(&driver, cluster.clone(), agent.clone(), boot, &config.run_dir);
        let (runtime, cancel) = (tokio::runtime::Handle::current(), member.cancel_token().clone());
        let log = ClusterClient { cluster: cluster.clone(), grant: lease.grant(), runtime, shutdown: cancel };
        let storage = Storage::new(config, log, volumes, disk_resolver, agent.clone());
        storage.set_member(member.clone());
        storage.start_tasks(&driver);
        crate::backup::start(member.clone(), storage.clone()).await;
        let sampler = Sampler {
            cluster: cluster.clone(),
            agent: agent.clone(),
            boot,
            directory: config.samples_dir(),
            allowed_paths: config.allowed_paths.clone(),
            retention: config.samples.retention(),
        };
        let (sample_sender, latest_sample) = watch::channel(None);
        driver.spawn(sampler.task(sample_sender));
        let (warehouse_failures_sender, warehouse_failures) = watch::channel(WarehouseFailureCount::default());
        driver.spawn(history_alarm::task(member.clone(), warehouse_failures_sender));
        let memory_status = memory::start(&driver, cluster.clone(), agent.clone(), &config.run_dir);
        let fold = member.node().watch_fold();
        let histories = move || fold.borrow().state.timelines.iter().map(|(seq, id)| (*seq, *id)).collect();
        let log = LogSource(EventStore::clone(member.node().events()));
        let events = Arc::new(RenderedLog::new(member.site(), log).with_timelines(histories));
        let webhooks = Arc::new(WebhookStatus::default());
        driver.spawn(webhooks.clone().task(member.clone(), events.clone()));
        let sign_ins = SignInTracker::default();
        driver.spawn(sign_ins.audit.clone().task(member.clone()));
        driver.spawn(recheck::task(member.clone(), Duration::from_secs(config.ldap_recheck_s)));
        driver.spawn(token_issuers::task(member.clone()));
        let import_runs = ImportRuns::new(&config.run_dir);
        driver.spawn(crate::image_refresh::task(member.clone(), config.socket_path(), import_runs.directory.clone()));
        Ok(Host {
            events,
            ui_row_feed: SharedRowFeed::default(),
            alarm_times: Default::default(),
            import_runs,
            cached_health: Default::default(),
            task_log: tokio::sync::Mutex::default(),
            webhooks,
            storage,
            networks,
            lldp,
            memory_status,
            misplaced_vcpus,
            preflight,
            fence_device_checks,
            drain: Drain::new(cluster.clone(), agent.clone(), config.shutdown),
            agent,
            lease,
            leader_tasks: leader_tasks::start(&driver, cluster, grants.clone(), config.events.retention()),
            grants,
            sign_ins,
            site_certificate,
            latest_sample,
            warehouse: WarehouseClient::default(),
            warehouse_failures,
            samples_directory: config.samples_dir(),
            watchdog,
            extra_peer_routes: Default::default(),
            _facts_sender: facts_sender,
            member,
        })
    }

    /// Serves one more kind of request from other hosts, for a handler that needs the started host.
    pub(crate) fn add_peer_route(&self, kind: PeerKind, handler: Arc<dyn PeerHandler>) {
        let router =
            peer_router(&self.storage.config, &self.member, &self.grants, &self.preflight, &self.networks, &self.lldp);
        let mut routes = self.extra_peer_routes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        routes.push((kind, handler));
        let router = routes.iter().fold(router, |router, (kind, handler)| router.route(*kind, handler.clone()));
        self.member.node().set_peer_handler(Arc::new(router));
    }

    /// Stops everything but the guests.
    pub async fn stop(&self) {
        // Each task stops before those that it depends on: a closed channel would otherwise count as a task failure.
        self.member.cancel_token().cancel();
        self.agent.shutdown().await;
        self.networks.tear_down_if_removed().await;
        self.leader_tasks.shutdown();
        self.grants.shutdown();
        self.lease.shutdown();
        self.member.stop().await;
    }
}

/// Routes requests from other hosts to their handlers. The node owns the router, so handlers must not hold a strong
/// reference to the member.
fn peer_router(
    config: &Config,
    member: &Arc<Member>,
    grants: &Arc<Grants>,
    preflight: &Arc<Preflight>,
    networks: &Networks,
    lldp: &LldpService,
) -> Router {
    let weak: Weak<Member> = Arc::downgrade(member);
    let heartbeats: Arc<dyn PeerHandler> = Arc::new(grants::HeartbeatHandler(grants.clone()));
    Router::new()
        .route(HEARTBEAT, heartbeats)
        .route(kind::ADDRESS, Arc::new(AddressHandler(weak.clone())))
        .route(kind::FAILING_TASKS, Arc::new(TaskReportHandler(weak.clone())))
        .route(kind::PREFLIGHT, Arc::new(PreflightHandler(preflight.clone(), weak.clone())))
        .route(kind::FILE_IDENTITY, Arc::new(FileIdentityHandler(config.allowed_paths.clone())))
        .route(kind::UDP_FLOWS, Arc::new(FlowHandler(networks.clone())))
        .route(kind::CONNECTIONS, Arc::new(ConnectionHandler(networks.clone())))
        .route(kind::PASSED_PROBES, Arc::new(PassedProbesHandler { vms_dir: config.vms_run_dir() }))
        .route(kind::NETWORK_CHECK, Arc::new(CheckHandler(networks.clone())))
        .route(kind::PATH_CHECK, Arc::new(PathCheckHandler(networks.clone())))
        .route(kind::HOST_NETWORK, Arc::new(HostNetworkHandler::new(config, weak.clone())))
        .route(kind::LLDP_NEIGHBORS, Arc::new(lldp.clone()))
        .route(kind::JOIN, Arc::new(JoinHandler(weak.clone())))
        .route(kind::SECRETS, Arc::new(SecretsHandler(weak.clone())))
        .route(kind::DIRECTORY, Arc::new(DirectoryHandler(weak.clone())))
        .route(kind::TOTP, Arc::new(TotpHandler(weak.clone())))
        .route(kind::HISTORY, Arc::new(HistoryHandler(config.run_dir.join(HistoryQuery::SOCKET).into())))
        .route(kind::RENEWAL, Arc::new(RenewalHandler { member: weak, grants: grants.clone() }))
        .route(kind::SEALING_KEYS, Arc::new(SealingKeysHandler(member.ca_key_store().clone())))
        .route(kind::CA_KEY, Arc::new(KeyHandler(member.ca_key_store().clone())))
}
