//! Checks that all readers of the event stream get the same history, without gaps or duplicates, while leaders are
//! killed. One reader stalls for a while, and one is slow.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use hostd_api::event::SSE_EVENT;
use hostd_client::client::sse::SseParser;
use tokio::sync::RwLock;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::load;
use super::quorate::Quorate;
use super::site::MEMBERS;

const CLIENTS: usize = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before reconnecting to the next member.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Three bookmarks missed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const STALL_DURATION: Duration = Duration::from_secs(40);
const SETTLE_INTERVAL: Duration = Duration::from_secs(5);
/// Time after the last commit for all readers to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Args)]
pub struct ReadersArgs {
    #[arg(long, default_value_t = 1000)]
    readers: usize,
    /// Total commits per second; unlimited by default
    #[arg(long)]
    rate: Option<u32>,
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// Seconds between leader kills; each killed leader is restarted
    #[arg(long, default_value_t = 30)]
    kill_every: u64,
}

/// What a reader has seen.
struct ReaderStats {
    events: u64,
    last_position: (u64, u64),
    /// Hash of all event data.
    hasher: blake3::Hasher,
    connections: u64,
}

/// A reader's behavior.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Fast,
    /// Stops reading for a while.
    StallsOnce,
    /// Pauses after each chunk while commits continue.
    Slow,
}

struct Reader {
    http: reqwest::Client,
    token: String,
    urls: Vec<String>,
    behavior: Behavior,
    /// The last seq, once commits have ended.
    final_seq: Arc<AtomicU64>,
    is_load_finished: Arc<AtomicBool>,
}

impl Reader {
    async fn read(self, number: usize) -> anyhow::Result<ReaderStats> {
        let mut stats = ReaderStats { events: 0, last_position: (0, 0), hasher: blake3::Hasher::new(), connections: 0 };
        let (began, mut cursor, mut has_stalled) = (Instant::now(), None::<String>, false);
        loop {
            let url = &self.urls[(number + stats.connections as usize) % self.urls.len()];
            stats.connections += 1;
            let request = self.http.get(format!("{url}/v1/events?from=oldest")).bearer_auth(&self.token);
            let request = cursor.iter().fold(request, |request, cursor| request.header("last-event-id", cursor));
            let opened = tokio::time::timeout(REQUEST_TIMEOUT, request.send()).await;
            let Ok(Ok(mut response)) = opened else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            let (mut parser, mut events) = (SseParser::default(), Vec::new());
            while let Ok(Ok(Some(chunk))) = tokio::time::timeout(IDLE_TIMEOUT, response.chunk()).await {
                parser.push(&chunk, &mut events)?;
                for event in events.drain(..).filter(|event| event.name == SSE_EVENT) {
                    let position =
                        event_position(&event.data).with_context(|| format!("no place in {}", event.data))?;
                    ensure!(
                        stats.last_position < position,
                        "reader {number} got {position:?} after {:?}",
                        stats.last_position
                    );
                    // Events after the last seq only wake the readers.
                    if (1..position.0).contains(&self.final_seq.load(Ordering::SeqCst)) {
                        return Ok(stats);
                    }
                    stats.last_position = position;
                    stats.events += 1;
                    stats.hasher.update(event.data.as_bytes());
                    cursor = event.id;
                }
                let final_seq = self.final_seq.load(Ordering::SeqCst);
                if final_seq > 0 && stats.last_position.0 >= final_seq {
                    return Ok(stats);
                }
                match self.behavior {
                    Behavior::StallsOnce if !has_stalled && began.elapsed() > STALL_DURATION => {
                        has_stalled = true;
                        tokio::time::sleep(STALL_DURATION).await;
                    }
                    Behavior::Slow if !self.is_load_finished.load(Ordering::SeqCst) => {
                        tokio::time::sleep(RETRY_DELAY).await
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Seq and position of an event.
fn event_position(data: &str) -> Option<(u64, u64)> {
    let number = |name: &str| data.split_once(name)?.1.split(',').next()?.parse().ok();
    Some((number("\"seq\":")?, number("\"position\":")?))
}

pub async fn run(args: &ReadersArgs, dir: &Path) -> anyhow::Result<()> {
    let dir = std::path::absolute(dir)?.join("readers");
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    std::fs::create_dir_all(&dir)?;
    let site = Arc::new(RwLock::new(Quorate::start(&dir).await?));
    let (final_seq, is_over) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let mut readers = JoinSet::new();
    for number in 0..args.readers {
        let (http, token, urls) = site.read().await.client_settings()?;
        let behavior = match number {
            0 => Behavior::StallsOnce,
            1 => Behavior::Slow,
            _ => Behavior::Fast,
        };
        let reader =
            Reader { http, token, urls, behavior, final_seq: final_seq.clone(), is_load_finished: is_over.clone() };
        readers.spawn(reader.read(number));
    }
    let committed = Arc::new(AtomicU64::new(0));
    let end = Instant::now() + Duration::from_secs(args.seconds);
    let pace = args.rate.map(|rate| Duration::from_secs(CLIENTS as u64) / rate.max(1));
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let (site, committed) = (site.clone(), committed.clone());
        clients.spawn(async move {
            while Instant::now() < end {
                let sent_at = Instant::now();
                let payload = format!("t={} client={client}", load::now_ns());
                let result = tokio::time::timeout(REQUEST_TIMEOUT, site.read().await.commit(client, &payload)).await;
                match result {
                    Ok(Ok(())) => drop(committed.fetch_add(1, Ordering::SeqCst)),
                    _ => tokio::time::sleep(RETRY_DELAY).await,
                }
                if let Some(pace) = pace {
                    tokio::time::sleep_until(sent_at + pace).await;
                }
            }
        });
    }
    let mut killed = 0;
    while Instant::now() + Duration::from_secs(args.kill_every) < end {
        tokio::time::sleep(Duration::from_secs(args.kill_every)).await;
        let leader = site.read().await.leader().await?;
        let mut site = site.write().await;
        site.members[leader].kill();
        site.restart(leader).await?;
        killed += 1;
        eprintln!("{} commits, {killed} leaders killed", committed.load(Ordering::SeqCst));
    }
    while clients.join_next().await.is_some() {}
    is_over.store(true, Ordering::SeqCst);
    let site = site.read().await;
    // Wait for the hosts' own events about the last leader change.
    let mut last_applied = 0;
    loop {
        let mut applied = 0;
        for member in 0..MEMBERS {
            applied = applied.max(site.applied_seq(member).await?);
        }
        if std::mem::replace(&mut last_applied, applied) == applied {
            break;
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
    }
    final_seq.store(last_applied, Ordering::SeqCst);
    // Wake every reader with one more event.
    site.commit(0, "the end").await?;
    let mut reader_stats: Vec<ReaderStats> = Vec::new();
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    while !readers.is_empty() {
        match tokio::time::timeout_at(deadline, readers.join_next()).await {
            Ok(Some(stats)) => reader_stats.push(stats??),
            _ => bail!(
                "{} readers had not caught up {} s after the last commit",
                readers.len(),
                CATCH_UP_TIMEOUT.as_secs()
            ),
        }
    }
    let digests: BTreeSet<[u8; 32]> = reader_stats.iter().map(|stats| *stats.hasher.finalize().as_bytes()).collect();
    let connections: u64 = reader_stats.iter().map(|stats| stats.connections).sum();
    println!(
        "{} readers, {} commits, {killed} leaders killed, {connections} connections: {} events each, up to seq {last_applied}",
        reader_stats.len(),
        committed.load(Ordering::SeqCst),
        reader_stats.iter().map(|stats| stats.events).min().unwrap_or(0),
    );
    ensure!(digests.len() == 1, "the readers saw {} different histories", digests.len());
    println!("readers: ok, all histories are the same");
    Ok(())
}
