//! `quorate events`: prints the event stream, and exports and verifies the log.

pub(crate) mod args;
mod filter;
pub(crate) mod lines;
mod since;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use hostd_api::event::{EventsQuery, StartFrom};
use hostd_api::routes;
use hostd_api::support::LogQuery;
use hostd_api::write::WriteResponse;
use hostd_client::client::events::StreamItem;
use statemachine::Seq;
use statemachine::batch::{EncodedBatch, Head, MAX_BATCH_LEN};
use statemachine::codec::{self, CodecError, RecordKind};

use self::args::{EventsArgs, EventsCommand};
use self::lines::{EntityNames, EventFormatter};
use super::Context;
use crate::args::Format;
use crate::commands::project;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, mut args: EventsArgs) -> Result<(), Failure> {
    match &args.command {
        Some(EventsCommand::Export { file }) => return export(context, file).await,
        Some(EventsCommand::Verify { file }) => return verify(context, file),
        None => {}
    }
    let has_names = !args.entity.is_empty() || !args.actor.is_empty();
    let names = match context.format {
        Format::Table => fetch_names(context).await?,
        _ if !has_names => EntityNames::default(),
        _ => fetch_names(context).await?,
    };
    args.entity = filter::resolve_terms(&context.client, &names, &args.entity).await;
    args.actor = filter::resolve_terms(&context.client, &names, &args.actor).await;
    let mut query = build_query(&args);
    if let Some(time) = args.since {
        query.after = since::cursor_before(&context.client, time).await?.map(|cursor| cursor.to_string());
        query.from = query.after.is_none().then_some(StartFrom::Oldest);
    }
    let mut formatter = EventFormatter::new(context.format, names);
    let mut stream = match context.format {
        Format::Table => context.client.described_events(query).await?,
        _ => context.client.events(query).await?,
    };
    let mut is_empty = true;
    loop {
        let item = tokio::select! {
            item = stream.next() => item?,
            _ = tokio::signal::ctrl_c(), if args.follow => None,
        };
        match item {
            Some(StreamItem::Event(event)) if args.since.is_some_and(|since| event.at < since) => continue,
            Some(StreamItem::Event(event)) => output::print(&formatter.format_event(&event)?)?,
            Some(StreamItem::State(state)) => output::print(&formatter.format_state(&state)?)?,
            Some(StreamItem::Synced(_) | StreamItem::Bookmark(_)) => continue,
            Some(StreamItem::End(_)) | None => break,
        }
        is_empty = false;
    }
    // An empty result is normal for a script that polls with a cursor.
    if is_empty && !args.follow && args.after.is_none() {
        output::warn("no retained event matches; `quorate report changes` also has older changes");
    }
    if let Some(cursor) = stream.cursor() {
        output::advise(context.format, &format!("to resume from here: quorate events --follow --after {cursor}"));
    }
    Ok(())
}

async fn export(context: &Context, path: &Path) -> Result<(), Failure> {
    let write_error = |error: io::Error| Failure::Local(format!("cannot write {}: {error}", path.display()));
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path).map_err(write_error)?;
    let (mut last_seq, mut count) = (Seq::ZERO, 0);
    loop {
        let page = context.client.call_for_bytes(routes::log().query(&LogQuery { after: last_seq.0 })).await?;
        let mut chain = ChainVerifier::default();
        let consumed_bytes = chain
            .consume_batches(&page)
            .map_err(|why| Failure::Local(format!("the host sent a corrupt log: {why}")))?;
        if consumed_bytes == 0 {
            break;
        }
        file.write_all(&page).map_err(write_error)?;
        last_seq = chain.head.seq;
        count += chain.count;
    }
    let message = format!(
        "exported {count} batches up to seq {last_seq} to {}; check the file offline with `quorate events verify`",
        path.display()
    );
    output::print_result(context.format, &serde_json::json!({"batches": count, "seq": last_seq}), &message)
}

/// Verifies the hash chain. Each batch contains the hash of its predecessor, so a modified, missing or inserted batch
/// breaks it.
fn verify(context: &Context, path: &Path) -> Result<(), Failure> {
    let file = File::open(path).map_err(|error| read_error(path, &error))?;
    let ChainVerifier { first, head, count } = read_chain(file, path)?;
    let range_start = match first {
        Seq(1) => "from the start of the log".to_owned(),
        first => format!("from seq {first} (earlier batches are not included)"),
    };
    let message = format!(
        "the hash chain of {count} batches is intact, {range_start} to seq {} with hash {}",
        head.seq, head.hash
    );
    output::print_result(
        context.format,
        &serde_json::json!({"batches": count, "first": first, "seq": head.seq, "hash": head.hash.to_string()}),
        &message,
    )
}

fn read_error(path: &Path, error: &io::Error) -> Failure {
    Failure::Local(format!("cannot read {}: {error}", path.display()))
}

/// Reads in chunks, because an export has no size limit.
fn read_chain(mut export: impl Read, path: &Path) -> Result<ChainVerifier, Failure> {
    const CHUNK_BYTES: u64 = 1 << 20;
    let corrupt = |why: String| Failure::OperationFailed(format!("{}: {why}", path.display()));
    let (mut chain, mut pending) = (ChainVerifier::default(), Vec::new());
    while export.by_ref().take(CHUNK_BYTES).read_to_end(&mut pending).map_err(|error| read_error(path, &error))? > 0 {
        let consumed_bytes = chain.consume_batches(&pending).map_err(corrupt)?;
        pending.drain(..consumed_bytes);
    }
    match pending.is_empty() && chain.count > 0 {
        true => Ok(chain),
        false => Err(corrupt(format!("the last {} bytes are not a complete batch", pending.len()))),
    }
}

/// A verified run of consecutive batches.
#[derive(Debug, Default)]
struct ChainVerifier {
    first: Seq,
    head: Head,
    count: u64,
}

impl ChainVerifier {
    /// Consumes complete batches from the start of `bytes` and returns their total length.
    fn consume_batches(&mut self, bytes: &[u8]) -> Result<usize, String> {
        let mut consumed_bytes = 0;
        while consumed_bytes < bytes.len() {
            let length = match codec::unframe_prefix(RecordKind::Batch, &bytes[consumed_bytes..], MAX_BATCH_LEN) {
                Ok((_, length)) => length,
                Err(CodecError::Truncated { .. }) => break,
                Err(error) => return Err(format!("after seq {}: {error}", self.head.seq)),
            };
            let batch = EncodedBatch::from_bytes(bytes[consumed_bytes..consumed_bytes + length].to_vec());
            let previous = batch.previous_head().map_err(|error| format!("after seq {}: {error}", self.head.seq))?;
            if self.count == 0 {
                self.first = previous.seq.next();
            } else if previous != self.head {
                return Err(format!(
                    "seq {} does not follow seq {}: one of them was modified, or batches between them are missing",
                    previous.seq.next(),
                    self.head.seq
                ));
            }
            self.head = Head { seq: previous.seq.next(), hash: batch.hash() };
            self.count += 1;
            consumed_bytes += length;
        }
        Ok(consumed_bytes)
    }
}

/// Prints the result of `--dry-run`.
pub(crate) async fn print_dry_run(context: &Context, response: &WriteResponse) -> Result<(), Failure> {
    let events = response.events.as_deref().unwrap_or_default();
    if context.format != Format::Table {
        return output::print_result(context.format, response, "");
    }
    let mut formatter = EventFormatter::new(context.format, fetch_names(context).await?);
    output::print(match events.is_empty() {
        true => "nothing would change\n",
        false => "dry run; these events would be recorded:\n",
    })?;
    formatter.record_events(events);
    events.iter().try_for_each(|event| output::print(&formatter.format_event(event)?))
}

fn build_query(args: &EventsArgs) -> EventsQuery {
    let start = match (args.from, &args.after) {
        (Some(start), _) => Some(start.into()),
        (None, Some(_)) => None,
        (None, None) if args.follow => Some(StartFrom::Now),
        (None, None) => Some(StartFrom::Oldest),
    };
    let list = |terms: Vec<&str>| (!terms.is_empty()).then(|| terms.join(","));
    EventsQuery {
        after: args.after.clone(),
        after_seq: None,
        from: start,
        kind: list(args.kind.iter().map(String::as_str).collect()),
        entity: list(args.entity.iter().map(String::as_str).collect()),
        actor: list(args.actor.iter().map(String::as_str).collect()),
        follow: Some(args.follow),
    }
}

pub(crate) async fn host_names(context: &Context) -> EntityNames {
    let mut names = EntityNames::default();
    // A user with roles on only some VMs may not list hosts.
    for host in context.client.call(routes::hosts_list()).await.map(|hosts| hosts.items).unwrap_or_default() {
        names.insert(format!("host/{}", host.id), &host.name);
    }
    names
}

/// The names of the site, and of current hosts, clusters, projects and VMs.
async fn fetch_names(context: &Context) -> Result<EntityNames, Failure> {
    let mut names = host_names(context).await;
    if let Some(member) = context.client.call(routes::status()).await.ok().and_then(|status| status.member) {
        names.insert(format!("site/{}", member.site), &member.site_name);
    }
    let clusters = context.client.call(routes::clusters_list()).await;
    for cluster in clusters.map(|clusters| clusters.items).unwrap_or_default() {
        names.insert(format!("cluster/{}", cluster.id), &cluster.name);
    }
    for project in project::list(&context.client).await.map(|projects| projects.items).unwrap_or_default() {
        names.insert(format!("project/{}", project.id), &project.name);
    }
    for vm in context.client.call(routes::vms_list()).await?.items {
        names.insert(format!("vm/{}", vm.id), &vm.name);
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn parse_query(line: &str) -> EventsQuery {
        let Command::Events(args) = Cli::try_parse_from(line.split(' ')).unwrap().command else { panic!() };
        build_query(&args)
    }

    #[test]
    fn default_start_is_oldest_or_now_with_follow() {
        assert_eq!(parse_query("quorate events").from, Some(StartFrom::Oldest));
        assert_eq!(parse_query("quorate events").follow, Some(false));
        assert_eq!(parse_query("quorate events --follow").from, Some(StartFrom::Now));
        assert_eq!(parse_query("quorate events --after c").from, None);
        assert_eq!(parse_query("quorate events --follow --from state").from, Some(StartFrom::State));
    }

    #[test]
    fn endless_input_is_rejected_at_its_first_invalid_batch() {
        let error = read_chain(io::repeat(0), Path::new("site.log")).unwrap_err().to_string();
        assert!(error.contains("site.log: after seq "), "{error}");
    }

    #[test]
    fn the_terms_of_a_filter_are_joined() {
        let query = parse_query("quorate events --entity vm/77,host/3 --kind VmDefined --kind VmDeleted");
        assert_eq!(query.entity.as_deref(), Some("vm/77,host/3"));
        assert_eq!(query.kind.as_deref(), Some("VmDefined,VmDeleted"));
    }
}
