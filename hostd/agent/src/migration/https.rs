//! Channels over HTTPS, with this host's certificate.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::ids::{HostId, MigrationId, VmId};

use super::{Channel, DialError, Dialer, Stream};
use crate::member::Member;

/// The HTTP upgrade protocol of a migration connection.
pub const MIGRATION_PROTOCOL: &str = "quorate-migration";

pub struct HttpsDialer {
    pub member: Arc<Member>,
    pub channels: u16,
}

impl Dialer for HttpsDialer {
    fn channels(&self) -> u16 {
        self.channels
    }

    fn dial(
        &self,
        to: HostId,
        vm: VmId,
        migration: MigrationId,
        Channel { number, of }: Channel,
    ) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>> {
        let member = self.member.clone();
        async move {
            let path = format!("/v1/vms/{vm}/migrations/{migration}?lane={number}&of={of}");
            match member.peers().upgraded(&member.fold(), to, &path, MIGRATION_PROTOCOL).await {
                Ok(stream) => Ok(Box::new(stream) as Box<dyn Stream>),
                Err(problem) => Err(dial_error(&problem)),
            }
        }
        .boxed()
    }
}

fn dial_error(problem: &Problem) -> DialError {
    let detail = problem.detail.clone();
    match [Code::Retry, Code::HostUnreachable].iter().any(|code| code.as_str() == problem.code()) {
        true => DialError::NotYet(detail),
        false => DialError::Never(detail),
    }
}
