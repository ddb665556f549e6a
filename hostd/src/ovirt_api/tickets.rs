//! Tickets for image transfers and consoles, whose clients send no credentials.
//!
//! A ticket stands for its creator's token, limited to one object, so it ends with that token or its roles. Tickets are
//! secrets, and exist only in the memory of the host that issued them.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hostd_api::SecretText;
use ovirt::Fault;
use rand::distr::{Alphanumeric, SampleString};
use uuid::Uuid;

/// Beyond this many, the least recently used ticket is dropped.
const TRANSFERS_MAX: usize = 4096;
/// Each is tried for each VNC connection.
const CONSOLES_MAX: usize = 1024;
/// VNC ignores further characters.
const PASSWORD_CHARACTERS: usize = 8;

#[derive(Clone)]
pub(super) struct Ticket {
    pub(super) token: SecretText,
    /// The id of a transfer or a VM.
    pub(super) target_id: String,
}

/// By the ticket's secret, with the time of its last use or of its expiry.
type TicketTable = Mutex<HashMap<String, (Ticket, Instant)>>;

pub(super) struct Tickets {
    hash_key: [u8; 32],
    transfers: TicketTable,
    consoles: TicketTable,
}

fn lock<T>(table: &Mutex<T>) -> MutexGuard<'_, T> {
    table.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tickets {
    pub(super) fn new() -> Tickets {
        Tickets { hash_key: rand::random(), transfers: TicketTable::default(), consoles: TicketTable::default() }
    }

    /// Keyed with a secret of this process.
    pub(super) fn keyed_hash(&self, first: &str, second: &str) -> [u8; 32] {
        blake3::keyed_hash(&self.hash_key, format!("{}:{first}{second}", first.len()).as_bytes()).into()
    }

    /// The same for each request, because clients poll a transfer.
    pub(super) fn issue_transfer_ticket(&self, token: &SecretText, transfer: &str) -> String {
        let hash = self.keyed_hash(token.expose(), transfer);
        let (secret, mut tickets) =
            (Uuid::from_bytes(std::array::from_fn(|at| hash[at])).to_string(), lock(&self.transfers));
        tickets
            .insert(secret.clone(), (Ticket { token: token.clone(), target_id: transfer.to_owned() }, Instant::now()));
        if tickets.len() > TRANSFERS_MAX {
            let oldest = tickets.iter().min_by_key(|(_, (_, last_used))| *last_used).map(|(secret, _)| secret.clone());
            tickets.remove(&oldest.unwrap_or_default());
        }
        secret
    }

    pub(super) fn find_transfer_ticket(&self, secret: &str) -> Option<Ticket> {
        let mut tickets = lock(&self.transfers);
        let (ticket, last_used) = tickets.get_mut(secret)?;
        *last_used = Instant::now();
        Some(ticket.clone())
    }

    /// As in oVirt, a new ticket for a VM replaces the previous one.
    pub(super) fn issue_console_ticket(
        &self,
        token: &SecretText,
        vm: &str,
        lifetime: Duration,
    ) -> Result<String, Fault> {
        let (mut tickets, now) = (lock(&self.consoles), Instant::now());
        tickets.retain(|_, (ticket, expires)| *expires > now && ticket.target_id != vm);
        if tickets.len() >= CONSOLES_MAX {
            return Err(Fault::new(503, format!("{CONSOLES_MAX} console tickets are unused; wait until some expire")));
        }
        let password = Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_CHARACTERS);
        tickets.insert(password.clone(), (Ticket { token: token.clone(), target_id: vm.to_owned() }, now + lifetime));
        Ok(password)
    }

    /// A ticket works once, because its password can be recovered from an unencrypted handshake.
    pub(super) fn redeem_console_ticket(&self, is_password: impl Fn(&str) -> bool) -> Option<Ticket> {
        let mut tickets = lock(&self.consoles);
        let password = tickets.keys().find(|password| is_password(password))?.clone();
        tickets.remove(&password).filter(|(_, expires)| *expires > Instant::now()).map(|(ticket, _)| ticket)
    }
}
