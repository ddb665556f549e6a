//! The site as a whole: status, settings and upgrades.

use std::collections::BTreeSet;

use hostd_api::Problem;
use hostd_api::failover::{SiteFailoverBody, SiteFailoverView};
use hostd_api::problem::Code;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::site::{Membership, SitePatch, SiteUpgrade};
use hostd_api::status::{Counts, MemberStatus, Status};
use hostd_api::write::WriteResponse;
use statemachine::command::Command;

use super::{Reader, Writer};
use crate::config::Config;
use crate::host::Host;
use crate::{alarms, facts};

/// `reader` is `None` for root on a machine that belongs to no site.
pub fn status(config: &Config, reader: Option<&Reader>) -> Result<Status, Problem> {
    Ok(Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        host_name: config.name.clone(),
        address: config.address.to_string(),
        boot: facts::boot_id()?,
        member: reader.map(|reader| member_status(&reader.host)),
    })
}

fn member_status(host: &Host) -> MemberStatus {
    let member = &host.member;
    let fold = member.current_fold();
    let raft = member.raft_view();
    let site = fold.state.site.as_ref();
    MemberStatus {
        site: member.site(),
        site_name: site.map(|site| site.name.clone()).unwrap_or_default(),
        host: member.local_host_id(),
        role: raft.role,
        leader: raft.leader,
        leader_name: raft.leader.and_then(|leader| fold.state.hosts.get(&leader)).map(|host| host.name.clone()),
        voters: raft.voters.clone(),
        learners: raft.learners.clone(),
        applied_seq: fold.head.seq,
        feature_level: site.map_or(0, |site| site.feature_level),
        counts: Counts::of(&fold.state),
        alarms: alarms::texts(host),
    }
}

/// The result of `init` and `join`.
pub fn membership(host: &Host) -> Membership {
    let member = &host.member;
    let fold = member.current_fold();
    let host = fold.state.hosts.get(&member.local_host_id());
    Membership {
        site: member.site(),
        site_name: fold.state.site.as_ref().map(|site| site.name.clone()).unwrap_or_default(),
        host: member.local_host_id(),
        host_name: host.map(|host| host.name.clone()).unwrap_or_default(),
    }
}

pub async fn change(writer: &Writer, body: SitePatch) -> Result<WriteResponse, Problem> {
    let command = match (body.voters, body.fencing_armed) {
        (Some(voters), None) => Command::VoterCount { voters },
        (None, Some(armed)) => Command::FencingSwitch { armed },
        _ => {
            return Err(Problem::new(
                Code::BadRequest,
                "the request body must have exactly one of voters and fencing_armed",
            ));
        }
    };
    writer.write(command).await
}

pub async fn failover(reader: &Reader, query: &ReadQuery) -> Result<Item<SiteFailoverView>, Problem> {
    reader.item(query, |state| Ok(SiteFailoverView::of(state))).await
}

pub async fn set_failover(writer: &Writer, body: SiteFailoverBody) -> Result<WriteResponse, Problem> {
    writer.write(Command::FailoverProfileSet { profile: body.profile }).await
}

pub async fn upgrade(writer: &Writer, body: SiteUpgrade) -> Result<WriteResponse, Problem> {
    let mut hosts = BTreeSet::new();
    for name in &body.hosts {
        hosts.insert(writer.host(name).await?);
    }
    writer.write(Command::SiteUpgrade { hosts, reboot: body.reboot }).await
}

pub async fn stop_upgrade(writer: &Writer) -> Result<WriteResponse, Problem> {
    writer.write(Command::SiteUpgradeStop).await
}
