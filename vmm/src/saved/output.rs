//! The destination of a live save's memory: the main stream, or direct channels.

use std::io::Write;
use std::sync::Arc;

use super::channel::{SendTotals, Senders};
use super::round::{Round, Share};
use super::session::SaveError;
use super::stream::GuestWriter;

pub(super) struct Output<W> {
    pub writer: GuestWriter<W>,
    /// If set, the main stream carries no memory.
    pub senders: Option<Senders>,
}

pub(super) fn sent_by<W: Write>(writer: &GuestWriter<W>) -> SendTotals {
    SendTotals { pages: writer.totals().pages, bytes: writer.bytes() }
}

impl<W: Write> Output<W> {
    pub(crate) fn sent(&self) -> SendTotals {
        sent_by(&self.writer) + self.senders.as_ref().map(Senders::sent).unwrap_or_default()
    }

    /// Sends and flushes a round. `step` is called often, with the pages of the round that are done and the totals of
    /// the save. Its error aborts the round.
    pub(crate) fn send(
        &mut self,
        round: &Arc<Round>,
        mut step: impl FnMut(u64, SendTotals) -> Result<(), SaveError>,
    ) -> Result<(), SaveError> {
        if let Some(senders) = &mut self.senders {
            let main = sent_by(&self.writer);
            return senders.send(round, |done, sent| step(done, main + sent));
        }
        let mut stepped = Ok(());
        let copied = round.send(Share::ALL, &mut self.writer, |done, writer| {
            stepped = step(done, sent_by(writer));
            stepped.is_ok()
        });
        // Report the cause of an abort before the generic abort error.
        stepped?;
        copied?;
        Ok(self.writer.flush()?)
    }
}
