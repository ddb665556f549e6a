//! Prometheus metrics and the health check.

use hostd_api::Problem;
use hostd_api::problem::Code;

use super::Reader;
use crate::host::Host;
use crate::{metrics, scrape};

pub fn host_metrics(reader: &Reader) -> Result<String, Problem> {
    scrape::render_metrics(&reader.host).map_err(encoding_error)
}

/// The metrics of the VMs that this host has permits for.
pub fn vm_metrics(reader: &Reader) -> Result<String, Problem> {
    let (member, guests) = (&reader.host.member, reader.host.agent.running());
    let sample = reader.host.latest_sample.borrow().clone();
    let (fold, local_host) = (member.current_fold(), member.local_host_id());
    let usage =
        metrics::vms::render_vm_metrics(&fold.state, local_host, &guests, sample.as_deref()).map_err(encoding_error)?;
    let voters = member.raft_view().voters;
    let protection = crate::protection::current_protection(member, &fold.state, &voters);
    Ok(usage
        + &metrics::vms::render_ha_protection_metrics(&fold.state, local_host, &protection).map_err(encoding_error)?)
}

fn encoding_error(error: prometheus::Error) -> Problem {
    Problem::new(Code::Internal, format!("metrics: {error}"))
}

/// Succeeds while this host knows a leader, and so can serve writes. Requires no authentication.
pub fn check_health(host: &Host) -> Result<(), Problem> {
    match host.member.raft_view().leader {
        Some(_) => Ok(()),
        None => Err(Problem::new(Code::NoLeader, "no leader is known to this host")),
    }
}
