//! The polling schedule for a guest agent, and the decision when to report its facts. It does no I/O, and the caller
//! supplies the time.
//!
//! ```text
//! query                                 interval         oVirt's VDSM          reason
//! ping                                  10 s, when idle  -                     detect a hung agent before a user needs it
//! interfaces                            30 s             120 s                 users wait for a new guest's address
//! commands, hostname, OS, file systems  300 s            300, 120, 120, 300 s  these change only by work in the guest
//! ```
//!
//! All are queried when the agent connects, which happens at each boot of the guest, when its hostname or OS may have
//! changed. An unresponsive agent is only pinged, with exponential backoff.
//!
//! Facts are reported once the first round is complete and they differ from the last report, at most once in 30 s. A
//! guest that changes its hostname a thousand times a second thus causes two events a minute. Used bytes are samples
//! and not part of the facts.

use std::collections::BTreeSet;
use std::time::Duration;

use statemachine::state::{GuestFacts, GuestFilesystem, GuestInterface, GuestOs};

use super::commands::Command;

const MAX_BACKOFF_EXPONENT: u32 = 16;

pub const PING_INTERVAL: Duration = Duration::from_secs(10);
pub const INTERFACES_INTERVAL: Duration = Duration::from_secs(30);
pub const OTHER_FACTS_INTERVAL: Duration = Duration::from_secs(300);
pub const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before a query that timed out is repeated. The query itself may be what hangs the agent.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum interval between pings of an unresponsive agent.
pub const PING_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// A time on the caller's monotonic clock.
pub type Elapsed = Duration;

/// A periodic query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Query {
    /// Comes first, because it lists the supported commands.
    Info,
    Interfaces,
    HostName,
    Os,
    Filesystems,
    Ping,
}

impl Query {
    const ALL: [Query; 6] =
        [Query::Info, Query::Interfaces, Query::HostName, Query::Os, Query::Filesystems, Query::Ping];
    /// The queries that must have succeeded or failed before the facts are complete.
    const FACTS: [Query; 4] = [Query::Interfaces, Query::HostName, Query::Os, Query::Filesystems];

    pub fn command(self) -> Command {
        match self {
            Query::Info => Command::Info,
            Query::Interfaces => Command::Interfaces,
            Query::HostName => Command::HostName,
            Query::Os => Command::OsInfo,
            Query::Filesystems => Command::Filesystems,
            Query::Ping => Command::Ping,
        }
    }

    fn interval(self) -> Duration {
        match self {
            Query::Ping => PING_INTERVAL,
            Query::Interfaces => INTERFACES_INTERVAL,
            Query::Info | Query::HostName | Query::Os | Query::Filesystems => OTHER_FACTS_INTERVAL,
        }
    }
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueryResponse {
    Info(BTreeSet<Command>),
    Interfaces(BTreeSet<GuestInterface>),
    HostName(Option<String>),
    Os(GuestOs),
    Filesystems(BTreeSet<GuestFilesystem>),
    Pong,
}

impl QueryResponse {
    fn query(&self) -> Query {
        match self {
            QueryResponse::Info(_) => Query::Info,
            QueryResponse::Interfaces(_) => Query::Interfaces,
            QueryResponse::HostName(_) => Query::HostName,
            QueryResponse::Os(_) => Query::Os,
            QueryResponse::Filesystems(_) => Query::Filesystems,
            QueryResponse::Pong => Query::Ping,
        }
    }
}

/// Why a query failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryFailure {
    /// The agent returned an error or an invalid response, so it is alive.
    Rejected,
    Timeout,
}

#[derive(Debug)]
pub struct QueryScheduler {
    /// When each query in [`Query::ALL`] is due. `None` while no agent is connected.
    due_times: Option<[Elapsed; Query::ALL.len()]>,
    supported: BTreeSet<Command>,
    /// The queries in [`Query::FACTS`] that are still outstanding since the agent connected.
    pending_queries: BTreeSet<Query>,
    facts: GuestFacts,
    reported: Option<GuestFacts>,
    reported_at: Option<Elapsed>,
    /// Consecutive timeouts.
    consecutive_timeouts: u32,
}

impl QueryScheduler {
    /// `known` holds the facts that were last reported for this guest, by any process.
    pub fn new(reported_facts: Option<GuestFacts>) -> QueryScheduler {
        QueryScheduler {
            due_times: None,
            supported: BTreeSet::new(),
            pending_queries: BTreeSet::new(),
            facts: GuestFacts::default(),
            reported: reported_facts,
            reported_at: None,
            consecutive_timeouts: 0,
        }
    }

    /// Resets the state for a new connection, because the agent and the operating system may have changed.
    pub fn on_connected(&mut self, now: Elapsed) {
        self.due_times = Some([now; Query::ALL.len()]);
        self.supported = BTreeSet::from([Command::Info]);
        self.pending_queries = BTreeSet::from(Query::FACTS);
        self.facts = GuestFacts::default();
        self.consecutive_timeouts = 0;
    }

    pub fn on_disconnected(&mut self) {
        self.due_times = None;
        self.consecutive_timeouts = 0;
    }

    /// Pings an unresponsive agent at once, because its guest was paused.
    pub fn on_resumed(&mut self, now: Elapsed) {
        if self.consecutive_timeouts > 0 {
            self.postpone(Query::Ping, now);
        }
    }

    /// The query that is due now.
    pub fn due_query(&self, now: Elapsed) -> Option<Query> {
        self.allowed_queries().find(|(_, due)| *due <= now).map(|(query, _)| query)
    }

    /// When [`due_query`](Self::due_query) or [`take_report`](Self::take_report) next returns something.
    pub fn next_wakeup(&self) -> Option<Elapsed> {
        let report_at = self.has_changes().then(|| self.reported_at.map_or(Duration::ZERO, |at| at + REPORT_INTERVAL));
        self.allowed_queries().map(|(_, due)| due).chain(report_at).min()
    }

    /// Whether the agent has timed out often enough to count as unresponsive.
    pub fn is_unresponsive(&self) -> bool {
        self.consecutive_timeouts > 1
    }

    pub fn on_response(&mut self, response: QueryResponse, now: Elapsed) {
        let query = response.query();
        match response {
            QueryResponse::Info(supported) => {
                self.supported = supported;
                let supported = &self.supported;
                // Do not wait for unsupported queries.
                self.pending_queries.retain(|query| supported.contains(&query.command()));
            }
            QueryResponse::Interfaces(interfaces) => self.facts.interfaces = interfaces,
            QueryResponse::HostName(hostname) => self.facts.hostname = hostname,
            QueryResponse::Os(os) => self.facts.os = Some(os),
            QueryResponse::Filesystems(filesystems) => self.facts.filesystems = filesystems,
            QueryResponse::Pong => {}
        }
        self.finish_query(query, now);
        self.mark_alive(now);
    }

    pub fn on_failure(&mut self, query: Query, failure: QueryFailure, now: Elapsed) {
        self.finish_query(query, now);
        match failure {
            QueryFailure::Rejected => self.mark_alive(now),
            QueryFailure::Timeout => {
                // No other query can be sent without the command list.
                let delay = if query == Query::Info { PING_INTERVAL } else { RETRY_INTERVAL.min(query.interval()) };
                self.postpone(query, now + delay);
                self.consecutive_timeouts = self.consecutive_timeouts.saturating_add(1);
                let ping_delay =
                    PING_INTERVAL * 2u32.saturating_pow(self.consecutive_timeouts.min(MAX_BACKOFF_EXPONENT) - 1);
                self.postpone(Query::Ping, now + ping_delay.min(PING_INTERVAL_MAX));
            }
        }
    }

    /// Returns the facts if a report is due, and records them as reported.
    pub fn take_report(&mut self, now: Elapsed) -> Option<GuestFacts> {
        let too_soon = self.reported_at.is_some_and(|at| now < at + REPORT_INTERVAL);
        if too_soon || !self.has_changes() {
            return None;
        }
        self.reported_at = Some(now);
        self.reported = Some(self.facts.clone());
        self.reported.clone()
    }

    pub fn facts(&self) -> &GuestFacts {
        &self.facts
    }

    /// Whether the facts are complete and differ from the last report.
    fn has_changes(&self) -> bool {
        self.due_times.is_some() && self.pending_queries.is_empty() && self.reported.as_ref() != Some(&self.facts)
    }

    /// The allowed queries with their due times.
    fn allowed_queries(&self) -> impl Iterator<Item = (Query, Elapsed)> {
        let due = Query::ALL.into_iter().zip(self.due_times.into_iter().flatten());
        due.filter(|(query, _)| match self.consecutive_timeouts {
            0 => self.supported.contains(&query.command()),
            // Every agent supports ping, and a hung one must not get more work.
            _ => *query == Query::Ping,
        })
    }

    fn finish_query(&mut self, query: Query, now: Elapsed) {
        self.pending_queries.remove(&query);
        self.postpone(query, now + query.interval());
    }

    fn mark_alive(&mut self, now: Elapsed) {
        self.consecutive_timeouts = 0;
        self.postpone(Query::Ping, now + PING_INTERVAL);
    }

    fn postpone(&mut self, query: Query, until: Elapsed) {
        if let Some(due) = &mut self.due_times {
            due[query as usize] = until;
        }
    }
}
