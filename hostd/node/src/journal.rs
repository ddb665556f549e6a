//! hostd's log output: one line per event on standard error, as text or JSON. VM and host ids are accompanied by their
//! names. The timestamp is omitted under journald, which adds one.

mod limits;

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

use statemachine::{Fold, HostId, VmId};
use tokio::sync::watch;
use tracing::field::Field;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::filter::{LevelFilter, ParseError};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{self, Writer};
use tracing_subscriber::{EnvFilter, reload};

use self::limits::RateLimiter;
use crate::config::{Log, LogFormat};
use crate::log_targets;

/// The state of this host's site, used to resolve ids to names.
static FOLD_SOURCE: RwLock<Option<watch::Receiver<Arc<Fold>>>> = RwLock::new(None);

/// Sets the state from which ids in log lines are resolved to names.
pub fn set_fold_source(fold_source: watch::Receiver<Arc<Fold>>) {
    *FOLD_SOURCE.write().unwrap_or_else(PoisonError::into_inner) = Some(fold_source);
}

/// Builds the log filter from the configured level.
pub fn build_filter(log: &Log) -> Result<EnvFilter, ParseError> {
    // openraft logs an unreachable host at every heartbeat, while hostd logs it once. Name openraft in the filter to
    // see more.
    let level = match log.level.contains("openraft") {
        true => log.level.clone(),
        false => format!("openraft=error,{}", log.level),
    };
    EnvFilter::builder().parse(log_targets::translate(&level))
}

/// Rejects a misspelled level. The filter syntax takes it for a module name, and hostd would then log nothing.
pub fn check_level(level: &str) -> Result<(), String> {
    const CRATES: [&str; 5] = ["hostd", "consensus", "openraft", "statemachine", "storage"];
    let is_valid = |directive: &&str| {
        directive.contains(['=', '[', ']', ':'])
            || directive.parse::<LevelFilter>().is_ok()
            || CRATES.iter().any(|name| directive.starts_with(name))
    };
    match level.split(',').map(str::trim).find(|directive| !is_valid(directive)) {
        Some(unknown) => Err(format!("{unknown:?} is not a log level")),
        None => Ok(()),
    }
}

pub fn start(log: &Log) -> Result<(), ParseError> {
    let filter = build_filter(log)?;
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(Journal { call_site: None }).with_target(true);
    match log.format {
        LogFormat::Json => {
            let subscriber = subscriber.json().flatten_event(true).with_filter_reloading();
            LEVEL.register(log, subscriber.reload_handle());
            subscriber.init();
        }
        LogFormat::Text => {
            let format_field =
                |writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug| write_field(writer, field, value);
            let subscriber = subscriber.with_ansi(false).fmt_fields(format::debug_fn(format_field).delimited(" "));
            match is_journal(std::env::var("JOURNAL_STREAM").ok().as_deref()) {
                true => {
                    let subscriber = subscriber.without_time().with_filter_reloading();
                    LEVEL.register(log, subscriber.reload_handle());
                    subscriber.init();
                }
                false => {
                    let subscriber = subscriber.with_filter_reloading();
                    LEVEL.register(log, subscriber.reload_handle());
                    subscriber.init();
                }
            }
        }
    }
    Ok(())
}

/// Changes the log level for `holds_for`. A later call replaces the level and restarts the timer.
pub fn set_temporary_level(level: &str, duration: Duration) -> Result<(), String> {
    check_level(level)?;
    let filter = build_filter(&Log { level: level.to_owned(), ..Log::default() }).map_err(|error| error.to_string())?;
    let generation = LEVEL.change(filter);
    tokio::spawn(async move {
        tokio::time::sleep(duration).await;
        LEVEL.restore(generation);
    });
    Ok(())
}

/// The most recent log lines, oldest first.
pub fn recent_lines() -> Vec<String> {
    RECENT_LINES.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
}

/// The reloadable log filter and its configured value.
struct LevelControl {
    change: Mutex<Option<FilterReloader>>,
    /// Number of changes so far.
    generation: AtomicU64,
}

struct FilterReloader {
    apply: Box<dyn Fn(EnvFilter) + Send>,
    configured: Log,
}

static LEVEL: LevelControl = LevelControl { change: Mutex::new(None), generation: AtomicU64::new(0) };

impl LevelControl {
    fn register<S: 'static>(&self, log: &Log, handle: reload::Handle<EnvFilter, S>) {
        let apply = Box::new(move |filter| drop(handle.reload(filter)));
        *self.lock() = Some(FilterReloader { apply, configured: log.clone() });
    }

    fn change(&self, filter: EnvFilter) -> u64 {
        if let Some(change) = &*self.lock() {
            (change.apply)(filter);
        }
        self.generation.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Restores the configured level, unless there was another change after change `number`.
    fn restore(&self, generation: u64) {
        let change = self.lock();
        let Some(change) = change.as_ref().filter(|_| self.generation.load(Ordering::SeqCst) == generation) else {
            return;
        };
        if let Ok(filter) = build_filter(&change.configured) {
            (change.apply)(filter);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<FilterReloader>> {
        self.change.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of lines buffered for `quorate support collect`, and the maximum length of each.
const RECENT_LINES_MAX: usize = 4000;
const LINE_BYTES_MAX: usize = 1000;

static RECENT_LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());
static RATE_LIMITER: Mutex<RateLimiter> = Mutex::new(RateLimiter::new());

/// Writes to standard error and to the buffer of recent lines.
struct Journal {
    /// The logging statement whose rate limit applies.
    call_site: Option<&'static str>,
}

impl<'a> MakeWriter<'a> for Journal {
    type Writer = Journal;

    fn make_writer(&'a self) -> Journal {
        Journal { call_site: None }
    }

    /// An admin who enables debug lines needs all of them. A line with the field `who` is the only audit record of a
    /// guest command or a console, so a flood must not hide it: the admission layer limits those requests instead.
    fn make_writer_for(&'a self, event: &tracing::Metadata<'_>) -> Journal {
        let is_limited = *event.level() <= tracing::Level::INFO && event.fields().field("who").is_none();
        Journal { call_site: is_limited.then_some(event.name()) }
    }
}

impl io::Write for Journal {
    /// Each call passes one line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut text = limits::shortened(String::from_utf8_lossy(line).trim_end());
        if let Some(call_site) = self.call_site {
            let mut limiter = RATE_LIMITER.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(admitted) = limiter.admit(call_site, text, Instant::now()) else { return Ok(line.len()) };
            text = admitted;
        }
        let mut recent = RECENT_LINES.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() == RECENT_LINES_MAX {
            recent.pop_front();
        }
        // A copy, because a truncated string keeps its capacity.
        recent.push_back(text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
        drop(recent);
        text.push('\n');
        io::stderr().write_all(text.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Whether standard error is the stream in systemd's `JOURNAL_STREAM`. A process that inherited the variable but writes
/// elsewhere must print timestamps itself.
fn is_journal(stream: Option<&str>) -> bool {
    let Ok(stderr_metadata) = std::fs::metadata("/proc/self/fd/2") else { return false };
    stream == Some(&format!("{}:{}", stderr_metadata.dev(), stderr_metadata.ino()))
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    if field.name() == "message" {
        return write!(writer, "{value:?}");
    }
    let text = format!("{value:?}");
    let fold_source = FOLD_SOURCE.read().unwrap_or_else(PoisonError::into_inner);
    let name = fold_source.as_ref().and_then(|fold_source| object_name(&fold_source.borrow(), field.name(), &text));
    match name {
        Some(name) => write!(writer, "{}={name} {}_id={text}", field.name(), field.name()),
        None => write!(writer, "{}={text}", field.name()),
    }
}

/// Resolves an id to a name. The field name determines the kind of object.
fn object_name(fold: &Fold, field: &str, id: &str) -> Option<String> {
    match field {
        "vm" => fold.state.vms.get(&VmId(id.parse().ok()?)).map(|vm| vm.name.clone()),
        "host" | "from" | "to" | "leader" => {
            fold.state.hosts.get(&HostId(id.parse().ok()?)).map(|host| host.name.clone())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::{Site, spec};
    use statemachine::state::ReleaseClass;

    #[test]
    fn ids_of_the_site_have_names() {
        let fold_source = Site::with_hosts(2);
        let vm = fold_source.define("web1", spec(ReleaseClass::Operator));
        let fold = fold_source.current_fold();
        assert_eq!(object_name(&fold, "vm", &vm.to_string()).as_deref(), Some("web1"));
        assert_eq!(object_name(&fold, "to", &fold_source.hosts[1].to_string()).as_deref(), Some("h2"));
        assert_eq!(object_name(&fold, "epoch", "1"), None);
        assert_eq!(object_name(&fold, "vm", "no id"), None);
    }

    /// The short names of the targets whose debug lines pass the filter.
    fn debug_enabled(level: &str) -> Vec<&'static str> {
        let filter = build_filter(&Log { level: level.to_owned(), ..Log::default() }).unwrap();
        let subscriber = tracing_subscriber::fmt().with_env_filter(filter).finish();
        macro_rules! enabled {
            ($($name:literal: $target:literal,)*) => {
                [$(tracing::enabled!(target: $target, tracing::Level::DEBUG).then_some($name)),*]
            };
        }
        let enabled = tracing::subscriber::with_default(subscriber, || {
            enabled! {
                "lease": "hostd_node::lease",
                "ca": "hostd_node::ca",
                "reconcile": "hostd_agent::reconcile::event_loop",
                "write_ahead": "hostd_agent::reconcile::write_ahead",
                "webhooks": "hostd_service::webhooks",
                "api": "hostd_rest::api::vms",
                "daemon": "hostd::daemon",
                "consensus": "consensus::node",
            }
        });
        enabled.into_iter().flatten().collect()
    }

    #[test]
    fn filters_with_public_module_paths_select_the_modules_of_all_hostd_crates() {
        let cases: [(&str, &[&str]); 11] = [
            ("info", &[]),
            ("info,hostd::reconcile::event_loop=debug", &["reconcile"]),
            ("info,hostd::reconcile=debug", &["reconcile", "write_ahead"]),
            ("hostd_agent::reconcile=debug,hostd_agent::reconcile::event_loop=off", &["write_ahead"]),
            ("hostd=debug", &["lease", "ca", "reconcile", "write_ahead", "webhooks", "api", "daemon"]),
            ("hostd=debug,hostd::reconcile=warn,hostd::api=off", &["lease", "ca", "webhooks", "daemon"]),
            ("hostd::lease,hostd::webhooks=trace,hostd::daemon=debug", &["lease", "webhooks", "daemon"]),
            ("hostd::bootstrap=debug,hostd::storage=debug", &["ca", "write_ahead"]),
            ("hostd::bootstrap::ca=off,hostd::bootstrap=debug", &[]),
            ("hostd_rest::api=debug", &["api"]),
            ("hostd::api=debug,hostd_rest::api=off", &[]),
        ];
        for (level, expected) in cases {
            assert_eq!(debug_enabled(level), expected, "{level}");
        }
    }

    #[test]
    fn only_the_stream_that_systemd_gave_is_the_journal() {
        let own = std::fs::metadata("/proc/self/fd/2").unwrap();
        assert!(is_journal(Some(&format!("{}:{}", own.dev(), own.ino()))));
        assert!(!is_journal(Some("1:2")) && !is_journal(None));
    }
}
