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

pub const PING_EVERY: Duration = Duration::from_secs(10);
pub const INTERFACES_EVERY: Duration = Duration::from_secs(30);
pub const REST_EVERY: Duration = Duration::from_secs(300);
pub const REPORT_EVERY: Duration = Duration::from_secs(30);
/// Delay before a query that timed out is repeated. The query itself may be what hangs the agent.
pub const RETRY_EVERY: Duration = Duration::from_secs(60);
/// Maximum interval between pings of an unresponsive agent.
pub const SILENCE_MAX: Duration = Duration::from_secs(300);

/// A time on the caller's monotonic clock.
pub type At = Duration;

/// A periodic query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ask {
    /// Comes first, because it lists the supported commands.
    Info,
    Interfaces,
    HostName,
    Os,
    Filesystems,
    Ping,
}

impl Ask {
    const ALL: [Ask; 6] = [Ask::Info, Ask::Interfaces, Ask::HostName, Ask::Os, Ask::Filesystems, Ask::Ping];
    /// The queries that must have succeeded or failed before the facts are complete.
    const FACTS: [Ask; 4] = [Ask::Interfaces, Ask::HostName, Ask::Os, Ask::Filesystems];

    pub fn command(self) -> Command {
        match self {
            Ask::Info => Command::Info,
            Ask::Interfaces => Command::Interfaces,
            Ask::HostName => Command::HostName,
            Ask::Os => Command::OsInfo,
            Ask::Filesystems => Command::Filesystems,
            Ask::Ping => Command::Ping,
        }
    }

    fn interval(self) -> Duration {
        match self {
            Ask::Ping => PING_EVERY,
            Ask::Interfaces => INTERFACES_EVERY,
            Ask::Info | Ask::HostName | Ask::Os | Ask::Filesystems => REST_EVERY,
        }
    }
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Info(BTreeSet<Command>),
    Interfaces(BTreeSet<GuestInterface>),
    HostName(Option<String>),
    Os(GuestOs),
    Filesystems(BTreeSet<GuestFilesystem>),
    Pong,
}

impl Answer {
    fn to(&self) -> Ask {
        match self {
            Answer::Info(_) => Ask::Info,
            Answer::Interfaces(_) => Ask::Interfaces,
            Answer::HostName(_) => Ask::HostName,
            Answer::Os(_) => Ask::Os,
            Answer::Filesystems(_) => Ask::Filesystems,
            Answer::Pong => Ask::Ping,
        }
    }
}

/// Why a query failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoAnswer {
    /// The agent returned an error or an invalid response, so it is alive.
    Refused,
    Silent,
}

#[derive(Debug)]
pub struct Observer {
    /// When each query in [`Ask::ALL`] is due. `None` while no agent is connected.
    due: Option<[At; Ask::ALL.len()]>,
    supported: BTreeSet<Command>,
    /// The queries in [`Ask::FACTS`] that are still outstanding since the agent connected.
    missing: BTreeSet<Ask>,
    facts: GuestFacts,
    reported: Option<GuestFacts>,
    reported_at: Option<At>,
    /// Consecutive timeouts.
    timeouts: u32,
}

impl Observer {
    /// `known` holds the facts that were last reported for this guest, by any process.
    pub fn new(known: Option<GuestFacts>) -> Observer {
        Observer {
            due: None,
            supported: BTreeSet::new(),
            missing: BTreeSet::new(),
            facts: GuestFacts::default(),
            reported: known,
            reported_at: None,
            timeouts: 0,
        }
    }

    /// Resets the state for a new connection, because the agent and the operating system may have changed.
    pub fn connected(&mut self, now: At) {
        self.due = Some([now; Ask::ALL.len()]);
        self.supported = BTreeSet::from([Command::Info]);
        self.missing = BTreeSet::from(Ask::FACTS);
        self.facts = GuestFacts::default();
        self.timeouts = 0;
    }

    pub fn disconnected(&mut self) {
        self.due = None;
        self.timeouts = 0;
    }

    /// The query that is due now.
    pub fn ask(&self, now: At) -> Option<Ask> {
        self.allowed_queries().find(|(_, due)| *due <= now).map(|(query, _)| query)
    }

    /// When [`ask`](Self::ask) or [`report`](Self::report) next returns something.
    pub fn next(&self) -> Option<At> {
        let report = self.has_changes().then(|| self.reported_at.map_or(Duration::ZERO, |at| at + REPORT_EVERY));
        self.allowed_queries().map(|(_, due)| due).chain(report).min()
    }

    /// Whether the agent has timed out often enough to count as unresponsive.
    pub fn is_silent(&self) -> bool {
        self.timeouts > 1
    }

    pub fn answered(&mut self, response: Answer, now: At) {
        let query = response.to();
        match response {
            Answer::Info(supported) => {
                self.supported = supported;
                let supported = &self.supported;
                // Do not wait for unsupported queries.
                self.missing.retain(|query| supported.contains(&query.command()));
            }
            Answer::Interfaces(interfaces) => self.facts.interfaces = interfaces,
            Answer::HostName(hostname) => self.facts.hostname = hostname,
            Answer::Os(os) => self.facts.os = Some(os),
            Answer::Filesystems(filesystems) => self.facts.filesystems = filesystems,
            Answer::Pong => {}
        }
        self.done(query, now);
        self.alive(now);
    }

    pub fn failed(&mut self, query: Ask, why: NoAnswer, now: At) {
        self.done(query, now);
        match why {
            NoAnswer::Refused => self.alive(now),
            NoAnswer::Silent => {
                // No other query can be sent without the command list.
                let delay = if query == Ask::Info { PING_EVERY } else { RETRY_EVERY.min(query.interval()) };
                self.postpone(query, now + delay);
                self.timeouts = self.timeouts.saturating_add(1);
                let wait = PING_EVERY * 2u32.saturating_pow(self.timeouts.min(16) - 1);
                self.postpone(Ask::Ping, now + wait.min(SILENCE_MAX));
            }
        }
    }

    /// Returns the facts if a report is due, and records them as reported.
    pub fn report(&mut self, now: At) -> Option<GuestFacts> {
        let too_soon = self.reported_at.is_some_and(|at| now < at + REPORT_EVERY);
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
        self.due.is_some() && self.missing.is_empty() && self.reported.as_ref() != Some(&self.facts)
    }

    /// The allowed queries with their due times.
    fn allowed_queries(&self) -> impl Iterator<Item = (Ask, At)> {
        let due = Ask::ALL.into_iter().zip(self.due.into_iter().flatten());
        due.filter(|(query, _)| match self.timeouts {
            0 => self.supported.contains(&query.command()),
            // Every agent supports ping, and a hung one must not get more work.
            _ => *query == Ask::Ping,
        })
    }

    fn done(&mut self, query: Ask, now: At) {
        self.missing.remove(&query);
        self.postpone(query, now + query.interval());
    }

    fn alive(&mut self, now: At) {
        self.timeouts = 0;
        self.postpone(Ask::Ping, now + PING_EVERY);
    }

    fn postpone(&mut self, query: Ask, until: At) {
        if let Some(due) = &mut self.due {
            due[query as usize] = until;
        }
    }
}
