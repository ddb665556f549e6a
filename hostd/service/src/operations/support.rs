//! Diagnostics for support cases. A request about another host is forwarded to that host.

use std::time::Duration;

use common::causes::error_chain;
use hostd_api::guest::EmptyResponse;
use hostd_api::problem::Code;
use hostd_api::support::{LogLevel, SupportView};
use hostd_api::{Problem, find};
use statemachine::{HostId, Seq};

use super::Requester;
use crate::auth::Right;
use crate::config::{Config, Upgrade};
use crate::{journal, metrics, scrape};

const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of one page of the raw log.
const MAX_PAGE_BYTES: usize = 4 << 20;
const MAX_PAGE_BATCHES: usize = 10_000;

/// Recent log lines, the configuration without secrets, and the metrics of a host. `config` is that of this host.
pub async fn show(requester: &Requester, config: &Config, name: &str) -> Result<SupportView, Problem> {
    let Some(host) = remote_host(requester, name)? else { return local_support_view(requester, config) };
    let member = &requester.host.member;
    member.peers().get_json(&member.current_fold(), host, &format!("/v1/hosts/{host}/support")).await
}

pub async fn set_log_level(requester: &Requester, name: &str, body: LogLevel) -> Result<EmptyResponse, Problem> {
    let LogLevel { level, seconds } = &body;
    if !(1..=LogLevel::MAX_SECONDS).contains(seconds) {
        let message = format!("a log level can be set for 1 to {} seconds, not {seconds}", LogLevel::MAX_SECONDS);
        return Err(Problem::new(Code::BadRequest, message));
    }
    if let Some(host) = remote_host(requester, name)? {
        let (member, path) = (&requester.host.member, format!("/v1/hosts/{host}/log-level"));
        return member.peers().post_json(&member.current_fold(), host, &path, &body, FORWARD_TIMEOUT).await;
    }
    journal::set_temporary_level(level, Duration::from_secs(*seconds)).map_err(|why| {
        Problem::new(Code::BadRequest, format!("invalid log level {level:?}: {why}"))
            .with_field("log level")
            .action("use error, warn, info, debug or trace, or filters such as info,hostd::reconcile=debug")
    })?;
    tracing::info!(level, seconds, caller = ?requester.caller, "the log level was changed temporarily");
    Ok(EmptyResponse {})
}

/// One page of the encoded batches that follow the seq `after`.
pub async fn raw_log(requester: &Requester, after: u64) -> Result<Vec<u8>, Problem> {
    requester.caller.require(Right::Administer)?;
    let events = requester.host.member.node().events();
    let after = Seq(after.max(events.oldest().0.saturating_sub(1)));
    let read = events.read(after, MAX_PAGE_BATCHES, MAX_PAGE_BYTES).await;
    let batches = read.map_err(|error| Problem::new(Code::Internal, error_chain(&error)))?;
    Ok(batches.iter().flat_map(|batch| batch.encoded.as_bytes()).copied().collect())
}

/// Authorizes the request, and returns the host to forward it to, or `None` for this host.
fn remote_host(requester: &Requester, name: &str) -> Result<Option<HostId>, Problem> {
    requester.require_unless_site_host(Right::Administer)?;
    let member = &requester.host.member;
    let host = find::host(&member.current_fold().state, name).map_err(|rejection| Problem::from(&rejection))?;
    Ok((host != member.local_host_id()).then_some(host))
}

fn local_support_view(requester: &Requester, config: &Config) -> Result<SupportView, Problem> {
    let (host, member) = (&requester.host, &requester.host.member);
    let metrics_error = |error: prometheus::Error| Problem::new(Code::Internal, format!("metrics: {error}"));
    // The shell command may contain a password.
    let config = Config { upgrade: Upgrade { command: "(left out)".to_owned() }, ..config.clone() };
    let sample = host.latest_sample.borrow().clone();
    Ok(SupportView {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        configuration: format!("{config:#?}"),
        log: journal::recent_lines(),
        metrics: scrape::render_metrics(host).map_err(metrics_error)?,
        vm_metrics: metrics::vms::render_vm_metrics(
            &member.current_fold().state,
            member.local_host_id(),
            &host.agent.running(),
            sample.as_deref(),
        )
        .map_err(metrics_error)?,
    })
}
