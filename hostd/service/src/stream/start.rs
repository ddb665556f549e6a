//! Where a reader begins, or why it cannot.

use std::time::Duration;

use hostd_api::event::{EventsQuery, StartFrom};
use hostd_api::problem::Code;
use hostd_api::{Cursor, Problem};
use statemachine::{Seq, SiteId};

use super::rendered::Rendered;
use super::source::Source;

/// A cursor from another host may be ahead of this one for a moment.
const CATCH_UP: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Begin {
    pub after: Cursor,
    /// First the state as it is, then live.
    pub with_state: bool,
}

pub async fn resolve<S: Source>(
    query: &EventsQuery,
    last_event_id: Option<&str>,
    site: SiteId,
    source: &Rendered<S>,
) -> Result<Begin, Problem> {
    // A browser that reconnects repeats its URL, so the header is the newer word.
    let (after, from) = match (last_event_id, &query.after) {
        (Some(id), _) => (Some(id), None),
        (None, Some(_)) if query.from.is_some() => {
            return Err(Problem::new(Code::BadRequest, "`after` and `from` both say where to begin").action("send one"));
        }
        (None, after) if query.after_seq.is_some() && (after.is_some() || query.from.is_some()) => {
            let words = "`after_seq` and another parameter both say where to begin";
            return Err(Problem::new(Code::BadRequest, words).action("send one"));
        }
        (None, after) => (after.as_deref(), query.from),
    };
    if let (None, Some(seq)) = (after, query.after_seq) {
        let oldest = Seq(source.oldest().0.saturating_sub(1));
        return Ok(Begin { after: source.cursor_after(seq.max(oldest).min(source.head())), with_state: false });
    }
    let Some(after) = after else {
        let seq = match from.unwrap_or(StartFrom::Now) {
            StartFrom::Oldest => Seq(source.oldest().0.saturating_sub(1)),
            StartFrom::Now | StartFrom::State => source.head(),
        };
        return Ok(Begin { after: source.cursor_after(seq), with_state: from == Some(StartFrom::State) });
    };
    let cursor: Cursor = after
        .parse()
        .map_err(|error: hostd_api::cursor::CursorError| Problem::new(Code::BadRequest, error.to_string()))?;
    wait_until_reached(cursor, source).await;
    // The `cursor` of a problem must be valid when the reader continues there.
    let in_history = |problem: Problem| match problem.cursor {
        Some(at) => problem.at(source.cursor_after(at.seq)),
        None => problem,
    };
    let history = check_history(cursor, site, &source.histories()).map_err(in_history)?;
    check(cursor, history, source.oldest(), source.head()).map_err(in_history)?;
    Ok(Begin { after: cursor, with_state: false })
}

/// Rejects a cursor of events that a recovery has lost. Returns the id that a valid cursor has.
fn check_history(cursor: Cursor, site: SiteId, histories: &[(Seq, SiteId)]) -> Result<SiteId, Problem> {
    let mut ids = std::iter::once(site).chain(histories.iter().map(|(_, id)| *id));
    let Some(index) = ids.position(|id| id == cursor.site) else {
        return Ok(site);
    };
    match histories.get(index).filter(|(next, _)| cursor.seq >= *next) {
        None => Ok(cursor.site),
        Some((next, _)) => {
            let words = format!(
                "the cursor is at seq {}, and the site has lost its events from seq {next} on in a recovery",
                cursor.seq
            );
            Err(Problem::new(Code::CursorForeign, words)
                .action("begin with `from=state`, or continue with the `cursor` of this response")
                .at(Cursor::after_batch(site, Seq(next.0 - 1))))
        }
    }
}

async fn wait_until_reached<S: Source>(cursor: Cursor, source: &Rendered<S>) {
    let mut head = source.watch_head();
    let reached = head.wait_for(|head| *head >= cursor.seq);
    // Late or never: `check` says it in words.
    let _ = tokio::time::timeout(CATCH_UP, reached).await;
}

/// Is everything behind the cursor here?
pub fn check(cursor: Cursor, site: SiteId, oldest: Seq, head: Seq) -> Result<(), Problem> {
    if cursor.site != site {
        let words = format!("the cursor is of site {}, and this host belongs to site {site}", cursor.site);
        return Err(
            Problem::new(Code::CursorForeign, words).action("begin with `from=oldest`, `from=state` or `from=now`")
        );
    }
    if cursor.seq > head {
        let words = format!("the cursor is at seq {}, and this host is at seq {head}", cursor.seq);
        let action = "ask again, or another host; if every host says this, the site was restored to an older state, and the reader must begin anew";
        return Err(Problem::new(Code::CursorFuture, words).action(action).at(Cursor::after_batch(site, head)));
    }
    let needed = match cursor.position {
        Cursor::WHOLE_BATCH => cursor.seq.next(),
        _ => cursor.seq,
    };
    if needed < oldest {
        return Err(trimmed(site, oldest));
    }
    Ok(())
}

pub fn trimmed(site: SiteId, oldest: Seq) -> Problem {
    let before = Cursor::after_batch(site, Seq(oldest.0.saturating_sub(1)));
    let words = format!("the events behind this cursor are trimmed; the oldest kept is of seq {oldest}");
    Problem::new(Code::CursorTrimmed, words)
        .action("go on with the `cursor` of this answer, or begin with `from=state` to miss nothing that still is")
        .at(before)
}
