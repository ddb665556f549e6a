//! Channels over HTTPS, with this host's certificate.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::command::{Actor, HostNetworkCommand};
use statemachine::network::NetworkRole;
use vmm_control::channel::{ChannelKey, Compression};

use super::direct::{self, CHANNEL_PROTOCOL, DirectChannel};
use super::source::Transfer;
use super::{DialError, Dialer, Stream};
use crate::member::Member;
use crate::text;

/// The HTTP upgrade protocol of a migration connection.
pub const MIGRATION_PROTOCOL: &str = "quorate-migration";

pub struct HttpsDialer {
    pub member: Arc<Member>,
    pub channels: u16,
    pub compression: Compression,
}

impl Dialer for HttpsDialer {
    fn channels(&self) -> u16 {
        self.channels
    }

    fn dial_main_stream(
        &self,
        Transfer { vm, migration, target_host, .. }: Transfer,
    ) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>> {
        let member = self.member.clone();
        async move {
            let path = format!("/v1/vms/{vm}/migrations/{migration}?lane=0&of=1");
            let connected = member
                .peers()
                .open_upgraded_via_role(
                    NetworkRole::Migration,
                    &member.current_fold(),
                    target_host,
                    &path,
                    MIGRATION_PROTOCOL,
                )
                .await;
            let (stream, bypass_reason) = connected.map_err(|problem| dial_error(&problem))?;
            if let Some(reason) = bypass_reason {
                let report = HostNetworkCommand::ReportMigrationBypass {
                    host: member.local_host_id(),
                    vm,
                    why: text::detail(&reason),
                };
                // The migration must not wait for the event, and the journal has the warning.
                tokio::spawn(async move {
                    drop(member.propose(Actor::Host(member.local_host_id()), None, report.into()).await)
                });
            }
            Ok(Box::new(stream) as Box<dyn Stream>)
        }
        .boxed()
    }

    fn compression(&self) -> Compression {
        self.compression
    }

    fn dial_direct(
        &self,
        Transfer { vm, migration, target_host, .. }: Transfer,
        number: u16,
        local_key: ChannelKey,
    ) -> BoxFuture<'static, Result<DirectChannel, DialError>> {
        let member = self.member.clone();
        async move {
            let path = format!("/v1/vms/{vm}/migrations/{migration}/channels/{number}");
            let (peers, fold) = (member.peers(), member.current_fold());
            let connected = peers
                .open_detachable_via_role(NetworkRole::Migration, &fold, target_host, &path, CHANNEL_PROTOCOL)
                .await;
            // The main stream takes the same route, and reports a bypass of the migration network.
            let (upgraded, _) = connected.map_err(|problem| dial_error(&problem))?;
            let channel = direct::connect(upgraded, local_key).await;
            channel.map_err(|error| DialError::Transient(format!("cannot set up migration channel {number}: {error}")))
        }
        .boxed()
    }
}

fn dial_error(problem: &Problem) -> DialError {
    let detail = problem.detail.clone();
    match [Code::Retry, Code::HostUnreachable].iter().any(|code| code.as_str() == problem.code()) {
        true => DialError::Transient(detail),
        false => DialError::Permanent(detail),
    }
}
