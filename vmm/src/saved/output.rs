//! The destination of a live save's memory: the main stream, or direct channels.

use std::io::Write;
use std::sync::Arc;

use super::channel::{SendTotals, Senders};
use super::round::{ChannelShard, CopyRound};
use super::session::SaveError;
use super::stream::SaveStreamWriter;

pub(super) struct Output<W> {
    pub writer: SaveStreamWriter<W>,
    /// If set, the main stream carries no memory.
    pub senders: Option<Senders>,
}

pub(super) fn sent_by<W: Write>(writer: &SaveStreamWriter<W>) -> SendTotals {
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
        round: &Arc<CopyRound>,
        mut on_progress: impl FnMut(u64, SendTotals) -> Result<(), SaveError>,
    ) -> Result<(), SaveError> {
        if let Some(senders) = &mut self.senders {
            let main_stream_totals = sent_by(&self.writer);
            return senders.send(round, |pages_done, sent| on_progress(pages_done, main_stream_totals + sent));
        }
        let mut progress_result = Ok(());
        let copy_result = round.send(ChannelShard::ALL, &mut self.writer, |pages_done, writer| {
            progress_result = on_progress(pages_done, sent_by(writer));
            progress_result.is_ok()
        });
        // Report the cause of an abort before the generic abort error.
        progress_result?;
        copy_result?;
        Ok(self.writer.flush()?)
    }
}
