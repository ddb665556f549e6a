//! Resolves and validates the start position of a reader.

use std::time::Duration;

use hostd_api::event::{EventsQuery, StartFrom};
use hostd_api::problem::Code;
use hostd_api::{Cursor, Problem};
use statemachine::{Seq, SiteId};

use super::rendered::RenderedLog;
use super::source::Source;

/// A cursor from another host may be ahead of this one for a moment.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamStart {
    pub after: Cursor,
    /// Send the current state first, then live events.
    pub with_state: bool,
}

pub async fn resolve<S: Source>(
    query: &EventsQuery,
    last_event_id: Option<&str>,
    site: SiteId,
    source: &RenderedLog<S>,
) -> Result<StreamStart, Problem> {
    // A browser that reconnects repeats its URL, so the header takes precedence.
    let (after, from) = match (last_event_id, &query.after) {
        (Some(id), _) => (Some(id), None),
        (None, Some(_)) if query.from.is_some() => {
            return Err(Problem::new(Code::BadRequest, "`after` and `from` both specify a start position")
                .action("send only one"));
        }
        (None, after) if query.after_seq.is_some() && (after.is_some() || query.from.is_some()) => {
            let message = "`after_seq` and another parameter both specify a start position";
            return Err(Problem::new(Code::BadRequest, message).action("send only one"));
        }
        (None, after) => (after.as_deref(), query.from),
    };
    if let (None, Some(seq)) = (after, query.after_seq) {
        let oldest = Seq(source.oldest().0.saturating_sub(1));
        return Ok(StreamStart { after: source.cursor_after(seq.max(oldest).min(source.head())), with_state: false });
    }
    let Some(after) = after else {
        let seq = match from.unwrap_or(StartFrom::Now) {
            StartFrom::Oldest => Seq(source.oldest().0.saturating_sub(1)),
            StartFrom::Now | StartFrom::State => source.head(),
        };
        return Ok(StreamStart { after: source.cursor_after(seq), with_state: from == Some(StartFrom::State) });
    };
    let cursor: Cursor = after
        .parse()
        .map_err(|error: hostd_api::cursor::CursorError| Problem::new(Code::BadRequest, error.to_string()))?;
    wait_until_reached(cursor, source).await;
    // The `cursor` of a problem must be valid when the reader continues there.
    let with_timeline_cursor = |problem: Problem| match problem.cursor {
        Some(at) => problem.with_cursor(source.cursor_after(at.seq)),
        None => problem,
    };
    let timeline = check_timeline(cursor, site, &source.histories()).map_err(with_timeline_cursor)?;
    check_cursor(cursor, timeline, source.oldest(), source.head()).map_err(with_timeline_cursor)?;
    Ok(StreamStart { after: cursor, with_state: false })
}

/// Rejects a cursor of events that a recovery has lost. Returns the id that a valid cursor has.
fn check_timeline(cursor: Cursor, site: SiteId, timelines: &[(Seq, SiteId)]) -> Result<SiteId, Problem> {
    let mut ids = std::iter::once(site).chain(timelines.iter().map(|(_, id)| *id));
    let Some(index) = ids.position(|id| id == cursor.site) else {
        return Ok(site);
    };
    match timelines.get(index).filter(|(recovery_seq, _)| cursor.seq >= *recovery_seq) {
        None => Ok(cursor.site),
        Some((recovery_seq, _)) => {
            let message = format!(
                "the cursor is at seq {}, and the site has lost its events from seq {recovery_seq} on in a recovery",
                cursor.seq
            );
            Err(Problem::new(Code::CursorForeign, message)
                .action("start with `from=state`, or continue with the `cursor` of this response")
                .with_cursor(Cursor::after_batch(site, Seq(recovery_seq.0 - 1))))
        }
    }
}

async fn wait_until_reached<S: Source>(cursor: Cursor, source: &RenderedLog<S>) {
    let mut head = source.watch_head();
    let reached = head.wait_for(|head| *head >= cursor.seq);
    // After a timeout, `check_cursor` reports the error.
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await;
}

/// Checks that this host has all events after the cursor.
pub fn check_cursor(cursor: Cursor, site: SiteId, oldest: Seq, head: Seq) -> Result<(), Problem> {
    if cursor.site != site {
        let message = format!("the cursor belongs to site {}, but this host belongs to site {site}", cursor.site);
        return Err(
            Problem::new(Code::CursorForeign, message).action("start with `from=oldest`, `from=state` or `from=now`")
        );
    }
    if cursor.seq > head {
        let message = format!("the cursor is at seq {}, and this host is at seq {head}", cursor.seq);
        let action = "retry, or use another host; if every host returns this error, the site was restored to an older state \
             and the client must start over";
        return Err(Problem::new(Code::CursorFuture, message)
            .action(action)
            .with_cursor(Cursor::after_batch(site, head)));
    }
    let first_needed_seq = match cursor.position {
        Cursor::WHOLE_BATCH => cursor.seq.next(),
        _ => cursor.seq,
    };
    if first_needed_seq < oldest {
        return Err(cursor_trimmed_problem(site, oldest));
    }
    Ok(())
}

pub fn cursor_trimmed_problem(site: SiteId, oldest: Seq) -> Problem {
    let resume_cursor = Cursor::after_batch(site, Seq(oldest.0.saturating_sub(1)));
    let message = format!("the events after this cursor were trimmed; the oldest retained seq is {oldest}");
    Problem::new(Code::CursorTrimmed, message)
        .action(
            "resume with the `cursor` of this response, or start with `from=state` to get the complete current state",
        )
        .with_cursor(resume_cursor)
}
