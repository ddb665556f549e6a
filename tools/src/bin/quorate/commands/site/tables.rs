//! Tables of site status, membership and state digests.

use std::collections::BTreeMap;

use hostd_api::digest::StateDigest;
use hostd_api::failover::SiteFailoverView;
use hostd_api::site::Membership;
use hostd_api::status::Status;
use serde::Serialize;
use statemachine::state::FailoverProfile;
use statemachine::{HostId, Seq};

use crate::output::{Show, Table, or_dash, pluralize, serialized_name};

#[derive(Serialize)]
#[serde(transparent)]
pub(crate) struct StatusDetails {
    pub status: Status,
    /// Hosts that are not in here are shown by ID.
    #[serde(skip)]
    pub host_names: BTreeMap<HostId, String>,
    /// The names of the hosts that are off to save power.
    #[serde(skip)]
    pub powered_off: Vec<String>,
    #[serde(skip)]
    pub failover: Option<SiteFailoverView>,
}

fn failover_line(view: &SiteFailoverView) -> String {
    let pending = view.hosts.iter().filter(|host| host.obstacle.is_some());
    let (profile, pending) = (view.profile.as_str(), pending.map(|host| host.name.as_str()).collect::<Vec<_>>());
    match pending[..] {
        [] => format!("{profile}, in effect on all hosts"),
        [host] => format!("{profile}, not in effect on {host}; see `quorate host show {host}`"),
        [host, ..] => format!("{profile}, not in effect on {} hosts; see `quorate host show {host}`", pending.len()),
    }
}

impl Show for StatusDetails {
    fn table(&self) -> String {
        let (status, mut table) = (&self.status, Table::without_header());
        let Some(member) = &status.member else {
            table.field("host", format!("{} ({})", status.host_name, status.address));
            table.field("site", "none: create one with `quorate init`, or join one with `quorate join TOKEN`");
            table.field("version", &status.version);
            return table.render();
        };
        let host = |id: &HostId| self.host_names.get(id).cloned().unwrap_or_else(|| format!("id {id}"));
        let hosts = |ids: &[HostId]| match ids.is_empty() {
            true => "-".to_owned(),
            false => ids.iter().map(host).collect::<Vec<_>>().join(", "),
        };
        let counts = member.counts;
        table.field("site", format!("{} ({})", member.site_name, member.site));
        table.field("host", format!("{} (id {}, {})", status.host_name, member.host, status.address));
        table.field("role", serialized_name(&member.role));
        table.field(
            "leader",
            match (&member.leader_name, member.leader) {
                (Some(name), Some(id)) => format!("{name} (id {id})"),
                (_, Some(id)) => format!("id {id}"),
                (_, None) => "none: writes wait until a leader is elected".to_owned(),
            },
        );
        table.field("voters", hosts(&member.voters));
        table.field("learners", hosts(&member.learners));
        table.internal_field("applied seq", member.applied_seq);
        table.field("hosts", format!("{} of {} up", counts.hosts_up, counts.hosts));
        if !self.powered_off.is_empty() {
            table.field("off to save power", self.powered_off.join(", "));
        }
        let unknown = match counts.vms_unknown {
            0 => String::new(),
            count => format!(", {count} unknown"),
        };
        table.field("vms", format!("{} of {} up{unknown}", counts.vms_up, counts.vms));
        if let Some(view) = self.failover.as_ref().filter(|view| view.profile != FailoverProfile::Default) {
            table.field("failover", failover_line(view));
        }
        table.field("version", format!("{}, feature level {}", status.version, member.feature_level));
        for alarm in &member.alarms {
            table.field("ALARM", alarm);
        }
        table.render()
    }
}

impl Show for Membership {
    fn table(&self) -> String {
        format!("host {} (id {}) belongs to site {} ({})\n", self.host_name, self.host, self.site_name, self.site)
    }
}

/// First characters of a digest: enough to compare by eye. JSON has all of it.
const DIGEST_PREFIX_CHARS: usize = 16;

impl Show for StateDigest {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["HOST", "ID", "SEQ", "DIGEST", "CHAIN", "LEVEL"]);
        for host in &self.hosts {
            let mut row = vec![host.name.clone(), host.host.to_string()];
            match &host.digest {
                Some(digest) => row.extend([
                    digest.seq.to_string(),
                    digest.digest.chars().take(DIGEST_PREFIX_CHARS).collect(),
                    digest.head_hash.chars().take(DIGEST_PREFIX_CHARS).collect(),
                    digest.feature_level.to_string(),
                ]),
                None => row.extend(["-".to_owned(), or_dash(host.unreachable.as_ref())]),
            }
            table.row(row);
        }
        let verdict = match first_divergent_seq(self) {
            Some(seq) => format!("hosts DIFFER at seq {seq}: preserve their disks and report a bug"),
            None => digest_summary(self),
        };
        format!("{}{verdict}\n", table.render())
    }
}

fn digest_summary(digest: &StateDigest) -> String {
    let mut host_count_by_seq: BTreeMap<Seq, u64> = BTreeMap::new();
    for host_digest in digest.hosts.iter().filter_map(|host| host.digest.as_ref()) {
        *host_count_by_seq.entry(host_digest.seq).or_default() += 1;
    }
    let unresponsive = digest.hosts.iter().filter(|host| host.digest.is_none()).count() as u64;
    let unresponsive = match unresponsive {
        0 => String::new(),
        count => format!("; {} did not respond", pluralize(count, "host")),
    };
    match host_count_by_seq.len() {
        0 => "no host responded".to_owned(),
        1 => {
            let (seq, hosts) = host_count_by_seq.iter().next().unwrap_or((&Seq::ZERO, &0));
            format!("{} at seq {seq}, digests equal{unresponsive}", pluralize(*hosts, "host"))
        }
        _ => format!("hosts are at different seqs, which is normal during writes: try again{unresponsive}"),
    }
}

/// Returns a seq at which two hosts have different state, if any (invariant E2).
pub(crate) fn first_divergent_seq(digest: &StateDigest) -> Option<Seq> {
    let mut hashes_by_seq: BTreeMap<Seq, (&str, &str)> = BTreeMap::new();
    for host_digest in digest.hosts.iter().filter_map(|host| host.digest.as_ref()) {
        let hashes = (host_digest.digest.as_str(), host_digest.head_hash.as_str());
        if *hashes_by_seq.entry(host_digest.seq).or_insert(hashes) != hashes {
            return Some(host_digest.seq);
        }
    }
    None
}
