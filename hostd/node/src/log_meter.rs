//! Charges large batches of the event log to the callers who wrote them through this host.
//!
//! Only the log shows the size: a small edit can log a whole VM definition, and its client may disconnect before that.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_api::event::actor_name;
use statemachine::Seq;

use crate::admission::{Admission, LOG_BYTES_PER_WRITE};
use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::member::Member;

const MIN_GAP: Duration = Duration::from_millis(250);
const READ_MAX_BATCHES: usize = 1024;
const READ_MAX_BYTES: usize = 1 << 20;

pub fn task(admission: Arc<Admission>, member: Arc<Member>) -> Task {
    let (head, charged_seq) = (member.node().events().watch_head(), member.node().events().head());
    let meter = LogMeter { admission, member, charged_seq };
    Task::new("log-meter", NO_PERIOD, meter, |meter| meter.pass().boxed()).on_change(head).min_gap(MIN_GAP)
}

struct LogMeter {
    admission: Arc<Admission>,
    member: Arc<Member>,
    charged_seq: Seq,
}

impl LogMeter {
    async fn pass(&mut self) -> PassResult {
        let events = self.member.node().events().clone();
        let head = events.head();
        // Retention or an installed snapshot may have removed the next batches.
        self.charged_seq = self.charged_seq.max(Seq(events.oldest().0.saturating_sub(1)));
        while self.charged_seq < head {
            let read_result = events.read(self.charged_seq, READ_MAX_BATCHES, READ_MAX_BYTES).await;
            // After a failure this skips to the head, so that a damaged segment does not stop the metering.
            self.charged_seq =
                read_result.as_ref().ok().and_then(|batches| batches.last()).map_or(head, |last| last.seq);
            for stored in read_result.map_err(|error| format!("cannot read the event log: {error}"))? {
                let bytes = stored.encoded.as_bytes().len();
                if bytes > LOG_BYTES_PER_WRITE
                    && let Ok(batch) = stored.encoded.decode()
                    && batch.origin == self.member.local_host_id()
                {
                    self.admission.charge_batch(&actor_name(&batch.actor), bytes);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(Pass::Done)
    }
}
