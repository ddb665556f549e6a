//! The hostd process: startup, shutdown, and the transitions into and out of a site.
//!
//! hostd is in one of two phases. *Uninitialized*, it serves only root's Unix socket and waits for `init` or `join`. As
//! a *member* it runs the node, the agent and the leader tasks, and also serves the API over TLS. The identity
//! directory determines the phase, so the phase survives restarts. Start at [`run`].

use std::borrow::Cow;
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use consensus::machine::{self, Hardware, MachineError};
use consensus::pki::encryption::SealingKeys;
use consensus::pki::identity::CERTIFICATE_FILE;
use consensus::pki::{ClientAuth, Identity};
use consensus::platform::Platform;
use consensus::recover;
use consensus::tasks::{self, Supervision};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use hostd_node::admission::{Admission, Listener};
use hostd_node::background::TaskDriver;
use statemachine::Seq;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::{CommandResponse, Decision};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use crate::api::{self, Process};
use crate::bootstrap::{BootstrapError, init, join};
use crate::config::Config;
use crate::host::Host;
use crate::member::Member;
use crate::metrics::Metrics;
use crate::reconcile::directories;
use crate::{facts, listeners, notify, portal, power, serve, systemd_status};

/// Upper bound for the shutdown. The guests' leases keep running, and hostd must be back before they expire.
const STOP_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a new host waits to receive its own join from the leader.
const JOIN_APPLY_TIMEOUT: Duration = Duration::from_secs(20);

const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Daemon {
    config: Arc<Config>,
    platform: Platform,
    admission: Arc<Admission>,
    host: watch::Sender<Option<Arc<Host>>>,
    /// Serializes phase changes.
    membership_lock: Mutex<()>,
    /// Why this machine cannot run as a host although it has an identity.
    startup_error: OnceLock<Problem>,
    cancel: CancellationToken,
    process_uid: u32,
}

/// Runs until SIGTERM or SIGINT. Guests are left running. A failed background task ends the process ([`tasks`]).
pub async fn run(config: Config) -> anyhow::Result<()> {
    directories::prepare(&config).context("run hostd as root, or choose other directories")?;
    let _lock = lock_data_dir(&config.data_dir)?;
    let socket = serve::bind_unix(&config.socket_path())?;
    let cancel = CancellationToken::new();
    let daemon = Daemon::new(Platform::real(), config, cancel.clone());
    let supervision = Supervision::start();
    let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot wait for SIGINT")?;

    // Serve the socket while the node starts, so that `status` always responds.
    let (socket, router) = (Listener::new(socket, &daemon.admission), daemon.router());
    tasks::spawn_graceful("unix-listener", &cancel, serve::serve_unix(socket, router, cancel.clone()));
    let start_result = tokio::select! {
        resumed = daemon.resume() => resumed,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    match start_result {
        // Keep running, so that requests get this error.
        Err(BootstrapError::Machine(error @ MachineError::DifferentMachine { .. })) => {
            tracing::error!("{error}");
            let _ = daemon.startup_error.set(Problem::new(Code::Forbidden, error.to_string()));
        }
        start_result => start_result.context("cannot start this host as a member of its site")?,
    }
    notify::ready("starting");
    let (hosts, reporter) = (daemon.host.subscribe(), daemon.clone());
    let status = systemd_status::task(hosts, move || reporter.not_joined_problem().detail_with_action());
    TaskDriver::default().with_shutdown(&cancel).spawn(status);
    tokio::select! {
        _ = terminate.recv() => tracing::info!("SIGTERM: stopping; guests keep running"),
        _ = interrupt.recv() => tracing::info!("SIGINT: stopping; guests keep running"),
    }
    drop(supervision);
    notify::stopping();
    cancel.cancel();
    let Some(host) = daemon.host() else { return Ok(()) };
    power::service::announce_stop(host.member.node()).await;
    if tokio::time::timeout(STOP_TIMEOUT, host.stop()).await.is_err() {
        tracing::warn!("the node did not stop in time; its log is durable anyway");
    }
    Ok(())
}

impl Daemon {
    /// Creates a daemon on a given platform, whose clock may differ from the machine's.
    pub fn new(platform: Platform, config: Config, cancel: CancellationToken) -> Arc<Daemon> {
        let process_uid = rustix::process::geteuid().as_raw();
        let host = watch::Sender::new(None);
        let (membership_lock, startup_error) = (Mutex::new(()), OnceLock::new());
        let admission = Admission::new(config.limits, &config.trusted_proxies, cancel.clone());
        Arc::new(Daemon {
            config: Arc::new(config),
            platform,
            admission,
            host,
            membership_lock,
            startup_error,
            cancel,
            process_uid,
        })
    }

    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// `None`: this machine belongs to no site.
    pub fn host(&self) -> Option<Arc<Host>> {
        self.host.borrow().clone()
    }

    pub fn member(&self) -> Option<Arc<Member>> {
        self.host().map(|host| host.member.clone())
    }

    /// The API as this process serves it.
    pub fn router(self: &Arc<Self>) -> axum::Router {
        api::router(api::Api::new(self.clone()))
    }

    /// Starts as a member if the identity directory has a complete identity.
    pub async fn resume(self: &Arc<Self>) -> Result<(), BootstrapError> {
        let _guard = self.membership_lock.lock().await;
        // The socket is served first, so `quorate init` may have finished already.
        if self.host().is_some() {
            return Ok(());
        }
        let directory = self.config.identity_dir();
        let partial_identity_path = self.config.data_dir.join(recover::IDENTITY_NEXT);
        if partial_identity_path.exists() {
            return Err(BootstrapError::IncompleteRecovery { path: partial_identity_path });
        }
        // The certificate is written last, so its presence means that the identity is complete.
        if !directory.join(CERTIFICATE_FILE).exists() {
            return Ok(());
        }
        let genesis = init::pending_genesis(&self.config)?;
        let identity = Identity::load(&directory)?;
        self.start_host(identity, genesis).await.map(|_| ())
    }

    /// `quorate init`.
    pub async fn init(self: &Arc<Self>, name: &str) -> Result<Arc<Host>, BootstrapError> {
        let _guard = self.membership_lock.lock().await;
        self.require_uninitialized()?;
        // Check the port first, so that a conflict does not leave a partly created site.
        drop(serve::bind_tcp(self.config.listen()).await?);
        join::set_witness(&self.config, false)?;
        let site = init::prepare(&self.config, name, self.platform.clock.wall_ms())?;
        let host = self.start_host(site.identity, Some(site.genesis)).await?;
        tracing::info!(site = %host.member.site(), name, "created a new site");
        Ok(host)
    }

    /// `quorate join TOKEN`.
    pub async fn join(self: &Arc<Self>, token: &SecretText) -> Result<Arc<Host>, BootstrapError> {
        self.join_as(token, false).await
    }

    async fn join_as(self: &Arc<Self>, token: &SecretText, is_witness: bool) -> Result<Arc<Host>, BootstrapError> {
        let _guard = self.membership_lock.lock().await;
        self.require_uninitialized()?;
        drop(serve::bind_tcp(self.config.listen()).await?);
        join::set_witness(&self.config, is_witness)?;
        let identity = join::request_join(&self.config, &self.platform.clock, token).await?;
        let host = self.start_host(identity, None).await?;
        let member = &host.member;
        tracing::info!(site = %member.site(), host = %member.local_host_id(), "this host joined");
        let mut fold = member.node().watch_fold();
        let applied = fold.wait_for(|fold| fold.state.hosts.contains(&member.local_host_id()));
        let is_applied = matches!(tokio::time::timeout(JOIN_APPLY_TIMEOUT, applied).await, Ok(Ok(_)));
        // The site may lose its only voter right after the join, or encrypt a disk. A background task retries.
        if is_applied && let Err(why) = hostd_node::sealing_keys::sync(member).await {
            tracing::warn!("{why}");
        }
        match is_applied {
            true => Ok(host.clone()),
            // A large site over a slow link: the leader is known, and its snapshot is still in transfer.
            _ if member.raft_view().leader.is_some() => {
                tracing::info!("this host is still catching up with the site");
                Ok(host.clone())
            }
            _ => Err(BootstrapError::ReplicationTimeout {
                host: member.local_host_id().0,
                timeout_s: JOIN_APPLY_TIMEOUT.as_secs(),
                port: self.config.address.port(),
            }),
        }
    }

    /// `quorate leave`: leaves the site. The local state is moved aside, not deleted.
    pub async fn leave(&self) -> Result<CommandResponse, Problem> {
        let _guard = self.membership_lock.lock().await;
        let host = self.host().ok_or_else(|| Problem::new(Code::Uninitialised, "this host belongs to no site"))?;
        let member = &host.member;
        let local_host = member.local_host_id();
        let removed_at = member.current_fold().state.removed_hosts.get(&local_host).copied();
        let result = match removed_at {
            // After `host delete` on another host, only the local state is left.
            Some(seq) => CommandResponse { seq, created: None },
            None if member.node().is_rejected_as_removed() => {
                if !host.agent.running().is_empty() {
                    let why = "this host was removed from its site, but still runs guests";
                    return Err(Problem::new(Code::BadRequest, why).action("reboot it, then run `quorate leave` again"));
                }
                CommandResponse { seq: member.current_fold().head.seq, created: None }
            }
            // The host joined but never received the log, so it cannot propose its removal.
            None if member.current_fold().state.site.is_none() && host.agent.running().is_empty() => {
                if member.raft_view().leader.is_some() {
                    let problem = Problem::new(Code::BadRequest, "this host is still receiving the state of its site");
                    return Err(problem.action("run `quorate leave` again when `quorate host list` shows it as Up"));
                }
                CommandResponse { seq: Seq::ZERO, created: None }
            }
            None => {
                let command = Command::HostRemove { host: local_host };
                // Validate first, so that a leader that may not leave does not transfer its leadership needlessly.
                let request = Request {
                    actor: Actor::Root(local_host),
                    origin: local_host,
                    idempotency: None,
                    command: command.clone(),
                };
                if let Decision::Rejected(rejection) = member.current_fold().decide(&request, member.now_ms()) {
                    let state = self.describe_state_directories();
                    let action = match member.current_fold().state.hosts.len() {
                        1 => format!("its state is {state}, and includes the definitions of all VMs"),
                        // A host that was down during its removal never receives that log entry.
                        _ => format!(
                            "if this host was removed while it was down (`quorate host list` on another host lacks \
                             it), stop hostd, delete {state}, and start hostd"
                        ),
                    };
                    return Err(Problem::from(&rejection).action(action));
                }
                member.transfer_leadership().await;
                member.propose(Actor::Root(local_host), None, command).await?
            }
        };
        tracing::info!(seq = %result.seq, "this host left its site");
        let name = match result.seq {
            // Every incomplete join ends at this seq, but each has its own host ID.
            Seq::ZERO => format!("left-{}-0-{}", member.site(), local_host.0),
            seq => format!("left-{}-{seq}", member.site()),
        };
        host.stop().await;
        self.host.send_replace(None);
        drop(host);
        // With the log that is set aside, the keys would reveal the secrets of the site.
        if let Err(error) = SealingKeys::delete(&self.config.identity_dir()) {
            tracing::warn!("{}", common::causes::error_chain(&error));
        }
        self.archive_state(&name).map_err(|error| {
            let problem = Problem::new(
                Code::Internal,
                format!("this host left its site, but its state cannot be set aside: {error}"),
            );
            problem.action(format!("stop hostd, delete {}, and start hostd", self.describe_state_directories()))
        })?;
        self.wait_for_port_release().await;
        Ok(result)
    }

    /// Advice must never name the whole data directory, which also holds the disks of the local storage domain.
    fn describe_state_directories(&self) -> String {
        format!("only `identity`, `raft` and `marks` in {}", self.config.data_dir.display())
    }

    /// Waits until the port is free for the next join. Sockets close only when the last in-flight response releases
    /// them.
    async fn wait_for_port_release(&self) {
        let address = self.config.listen();
        let is_port_free =
            || std::net::UdpSocket::bind(address).is_ok() && std::net::TcpListener::bind(address).is_ok();
        let deadline = tokio::time::Instant::now() + PORT_RELEASE_TIMEOUT;
        while !is_port_free() {
            if tokio::time::Instant::now() >= deadline {
                tracing::warn!(%address, "the port of the site that was left is still open; restart hostd before the next join");
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn archive_state(&self, name: &str) -> std::io::Result<()> {
        let archive_dir = self.config.data_dir.join(name);
        std::fs::create_dir_all(&archive_dir)?;
        let serial_logs = self.config.data_dir.join("serial");
        // Move the identity first, because the other directories are ignored without it.
        for directory in
            [self.config.identity_dir(), self.config.raft_dir(), self.config.start_markers_dir(), serial_logs]
        {
            let Some(name) = directory.file_name() else { continue };
            match std::fs::rename(&directory, archive_dir.join(name)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    fn require_uninitialized(&self) -> Result<(), BootstrapError> {
        match self.member() {
            None => self.startup_error.get().map_or(Ok(()), |problem| Err(problem.clone().into())),
            Some(member) => {
                let fold = member.current_fold();
                let name = fold.state.site.as_ref().map(|site| site.name.clone());
                Err(BootstrapError::AlreadyMember {
                    site: name.unwrap_or_else(|| member.site().to_string()),
                    data_dir: self.config.data_dir.display().to_string(),
                })
            }
        }
    }

    /// Starts everything that a host runs.
    async fn start_host(
        self: &Arc<Self>,
        identity: Identity,
        genesis: Option<Request>,
    ) -> Result<Arc<Host>, BootstrapError> {
        // Record the machine at the first start, because it may be cloned before hostd restarts.
        let Config { data_dir, name, .. } = self.config.as_ref();
        machine::check(data_dir, name, facts::boot_id()?, &Hardware::detect(Path::new("/sys")))?;
        let cancel = self.cancel.child_token();
        let listener = serve::bind_tcp(self.config.listen()).await?;
        let mut tls = identity.server_config(ClientAuth::Optional, serve::ALPN)?;
        let metrics = Metrics::new().map_err(|error| Problem::new(Code::Internal, format!("metrics: {error}")))?;
        let is_new_site = genesis.is_some();
        let recovered = recover::read_started_recovery(&self.config.identity_dir())?;
        let (config, platform) = (&self.config, self.platform.clone());
        let member = Member::start(config, identity, genesis, platform, Arc::new(metrics), cancel.clone()).await?;
        let started = async {
            // Before any other task can write: an earlier batch would reuse the ids and cursors of a lost one.
            if let Some(recovery) = recovered {
                let command = Command::SiteRecover { generation: recovery.generation, ca: recovery.ca };
                member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await?;
            }
            Ok::<_, BootstrapError>(Host::start(config, member.clone()).await?)
        };
        let host = match started.await {
            Ok(host) => Arc::new(host),
            Err(error) => {
                member.stop().await;
                return Err(error);
            }
        };
        host.site_certificate.install(&mut tls);
        let tls = Arc::new(tls);
        crate::operations::built_in_domain::register_peer_handler(&host);
        crate::operations::backups::host_check::register_peer_handler(&host);
        #[cfg(debug_assertions)]
        crate::test_commands::spawn(&host, &cancel);
        self.host.send_replace(Some(host.clone()));
        let admission = &self.admission;
        let folds = member.node().watch_fold();
        admission.attach(&member.metrics, move |peer| {
            let fold = folds.borrow();
            !fold.state.is_restricted_witness(peer) && !fold.state.removed_hosts.contains(&peer)
        });
        member.tasks().spawn(hostd_node::log_meter::task(admission.clone(), member.clone()));
        member.tasks().spawn(listeners::roles_task(
            config.clone(),
            admission.clone(),
            member.clone(),
            tls.clone(),
            self.router(),
        ));
        tasks::spawn(
            "api-address",
            &cancel,
            listeners::serve_api_address(config.clone(), admission.clone(), &host, tls.clone(), self.router()),
        );
        if let Some(settings) = config.ovirt.clone() {
            tasks::spawn(
                "ovirt-api",
                &cancel,
                crate::ovirt_api::serve(
                    settings,
                    config.trusted_proxies.clone(),
                    admission.clone(),
                    host.clone(),
                    tls.clone(),
                    self.router(),
                ),
            );
        }
        let server =
            serve::serve_https(Listener::new(listener, admission), tls, member.site(), self.router(), cancel.clone());
        tasks::spawn_graceful("tls-listener", &cancel, server);
        if is_new_site {
            // The first host issued its own certificate before there was a log to record it.
            let command = init::first_certificate_command(member.identity())?;
            member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await?;
            init::remove_genesis(&self.config)?;
        }
        if let Some(recovery) = recovered {
            let command = Command::SiteRecover { generation: recovery.generation, ca: recovery.ca };
            // One batch removes only a limited number of the former hosts.
            let has_old_hosts = |member: &Member| {
                let state = &member.current_fold().state;
                let recovered_at = state.site.as_ref().map_or(Seq::ZERO, |site| site.recovered_at);
                state.hosts.iter().any(|(id, _)| *id != member.local_host_id() && id.0 < recovered_at.0)
            };
            while has_old_hosts(&member) {
                member.propose(Actor::LeaderTask(member.local_host_id()), None, command.clone()).await?;
            }
            let command = init::first_certificate_command(member.identity())?;
            member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await?;
            recover::mark_finished(&self.config.identity_dir())?;
            tracing::info!(generation = recovery.generation, "the site is recovered; join other hosts with new tokens");
        }
        Ok(host)
    }
}

/// Runs a membership change in a separate task. A client that disconnects drops its request handler, which would leave
/// the host half started or half stopped.
fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> BoxFuture<'static, Result<T, Problem>> {
    async move { tokio::spawn(change).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))? }.boxed()
}

impl api::Process for Daemon {
    fn config(&self) -> &Config {
        &self.config
    }

    fn host(&self) -> Option<Arc<Host>> {
        Daemon::host(self)
    }

    fn not_joined_problem(&self) -> Problem {
        self.startup_error.get().cloned().unwrap_or_else(|| {
            if self.config.identity_dir().join(CERTIFICATE_FILE).exists() {
                return Problem::new(Code::Retry, "this host is starting and is still reading its log")
                    .action("try again in a moment");
            }
            let problem = Problem::new(Code::Uninitialised, "this host belongs to no site");
            problem.action("run `quorate init` on the first host, `quorate join TOKEN` on the others")
        })
    }

    fn init(self: Arc<Self>, name: String) -> BoxFuture<'static, Result<Arc<Host>, Problem>> {
        run_to_completion(async move { Ok(Daemon::init(&self, &name).await?) })
    }

    fn join(self: Arc<Self>, token: SecretText) -> BoxFuture<'static, Result<Arc<Host>, Problem>> {
        run_to_completion(async move { Ok(Daemon::join(&self, &token).await?) })
    }

    fn join_as_witness(self: Arc<Self>, token: SecretText) -> BoxFuture<'static, Result<Arc<Host>, Problem>> {
        run_to_completion(async move { Ok(self.join_as(&token, true).await?) })
    }

    fn leave(self: Arc<Self>) -> BoxFuture<'static, Result<CommandResponse, Problem>> {
        run_to_completion(async move { Daemon::leave(&self).await })
    }

    fn shutdown_token(&self) -> CancellationToken {
        self.cancel.clone()
    }

    fn process_uid(&self) -> u32 {
        self.process_uid
    }

    fn portal_file(&self, name: &str) -> Option<Cow<'static, [u8]>> {
        portal::file(name)
    }
}

/// Two hostd on one data directory would be two hosts with one identity.
fn lock_data_dir(data_dir: &Path) -> anyhow::Result<File> {
    let path = data_dir.join("hostd.lock");
    let file = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
    let locked = rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive);
    locked.with_context(|| {
        format!("{} is locked: another hostd runs on this data directory; stop it first", path.display())
    })?;
    Ok(file)
}
