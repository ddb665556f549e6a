//! The LLDP neighbors of a host. They stay in its memory, and other hosts query them, so that a device on a link cannot
//! write to the log.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostnet::LldpListener;
use statemachine::network::LldpNeighbor;
use statemachine::{HostId, codec};

use crate::background::{Pass, Task};
use crate::member::Member;
use crate::network::blocking;
use crate::peer::kind;

/// Switches send a frame every 30 seconds, which is valid for 120.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Default)]
pub struct LldpService(Arc<Mutex<ListenerState>>);

#[derive(Default)]
struct ListenerState {
    listener: LldpListener,
    /// Why the last refresh failed.
    error: Option<String>,
}

impl LldpService {
    /// A failure goes to those who query the neighbors, and raises no alarm: nothing else depends on them, and a hostd
    /// without `CAP_NET_RAW` never gets any.
    pub fn task(self) -> Task {
        Task::new("lldp", REFRESH_INTERVAL, self, |service| {
            let refreshed =
                service.clone().with_state(|it| it.error = it.listener.refresh().err().map(|it| it.to_string()));
            refreshed.map(|()| Ok(Pass::Done)).boxed()
        })
        .without_time_scale()
    }

    async fn with_state<T: Send + 'static>(self, work: impl FnOnce(&mut ListenerState) -> T + Send + 'static) -> T {
        blocking(move || work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))).await
    }
}

impl PeerHandler for LldpService {
    fn call(&self, _: HostId, _: PeerKind, _: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let neighbors = self.clone().with_state(|it| match &it.error {
            Some(error) => Err(error.clone()),
            None => it.listener.neighbors().map_err(|error| error.to_string()),
        });
        neighbors.map(|neighbors| Ok(Bytes::from(codec::encode(&neighbors)))).boxed()
    }
}

pub async fn neighbors_of(member: &Member, host: HostId) -> Result<Vec<LldpNeighbor>, String> {
    let response = member.node().peer_call(host, kind::LLDP_NEIGHBORS, Bytes::new(), CALL_TIMEOUT).await;
    codec::decode(&response.map_err(|error| error.to_string())?).map_err(|error| error.to_string())?
}
