//! `dwhd`: see [`dwh`].

mod election;

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use common::causes::error_chain;
use dwh::aggregate::Retention;
use dwh::database::Database;
use dwh::follow::{follow, now_ms};
use dwh::pull::{PULL_INTERVAL, SamplePoller};
use dwh::report::Period;
use dwh::server::serve;
use hostd_api::chart::HistoryQuery;
use hostd_api::report::{ReportKind, ReportRequest};
use hostd_client::client::Client;
use hostd_client::connection::Connection;
use hostd_client::duration::parse_duration;
use hostd_client::report::{ReportArgs, missing_rows_note, table_rows};

use crate::election::StandbyNotice;

/// The delay before retrying after a failure, such as a host restart or an unavailable database.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The default database shares its file system with the Raft log, which statistics must not fill.
const RESERVED_MIB: u64 = 512;

/// Write the history of a site to an SQL database
#[derive(Parser)]
#[command(name = "dwhd", version, max_term_width = 110)]
struct Args {
    /// sqlite:PATH, or postgres://USER:PASSWORD@HOST/DATABASE
    #[arg(
        long,
        global = true,
        env = "QUORATE_DATABASE",
        default_value = "sqlite:/var/lib/quorate/dwh.db",
        hide_env_values = true
    )]
    database: String,
    /// Whether the command line or the environment has set `database`.
    #[arg(skip)]
    has_explicit_database: bool,
    /// When the service records [default: elected; always with --database or --server]
    #[arg(long, global = true, env = "QUORATE_RECORD", value_name = "WHEN", value_enum)]
    record: Option<RecordPolicy>,
    // Before `connection`, whose help heading also applies to the options after it.
    #[command(flatten)]
    keep: RetentionArgs,
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RecordPolicy {
    /// While this host is one of the site's history hosts
    Elected,
    /// On any host
    Always,
}

/// Retention of statistics
#[derive(clap::Args)]
struct RetentionArgs {
    /// How long to keep per-minute statistics
    #[arg(long, global = true, env = "QUORATE_KEEP_MINUTES", value_name = "TIME", value_parser = parse_duration, default_value = "48h")]
    keep_minutes: Duration,
    /// How long to keep hourly statistics
    #[arg(long, global = true, env = "QUORATE_KEEP_HOURS", value_name = "TIME", value_parser = parse_duration, default_value = "60d")]
    keep_hours: Duration,
    /// How long to keep daily statistics
    #[arg(long, global = true, env = "QUORATE_KEEP_DAYS", value_name = "TIME", value_parser = parse_duration, default_value = "1826d")]
    keep_days: Duration,
}

impl RetentionArgs {
    fn to_retention(&self) -> Retention {
        let to_ms = |time: &Duration| time.as_millis() as i64;
        Retention {
            minutes_ms: to_ms(&self.keep_minutes),
            hours_ms: to_ms(&self.keep_hours),
            days_ms: to_ms(&self.keep_days),
        }
    }
}

#[derive(Subcommand)]
enum Command {
    /// Follow the site continuously (the default)
    Run,
    /// Write everything up to now, then exit
    Catchup,
    /// Rebuild all tables from the stored events
    Rebuild,
    /// Compare the tables with the stored events
    Verify,
    /// Print a report; also available as `quorate report`
    #[command(
        after_help = "Examples:\n  quorate report uptime --from 30d\n  quorate report changes --from 2026-12-01 --to 2026-12-08 -o csv"
    )]
    Report {
        #[command(flatten)]
        args: ReportArgs,
        /// Output format
        #[arg(long, short, value_enum, default_value = "table")]
        output: ReportFormat,
        /// Fail if the database lacks a part of the period, so that `quorate report` can use another host
        #[arg(long, hide = true)]
        if_complete: bool,
    },
    /// Run an SQL query
    #[command(
        after_help = "Example:\n  dwhd query \"SELECT name, status, host_name, (to_ms - from_ms) / 1000 AS seconds FROM v1_vm_statuses\""
    )]
    Query { sql: String },
    /// Print the manual page and exit
    #[command(hide = true)]
    Manual,
    /// Compute one report for the API
    #[command(hide = true)]
    ReportWorker,
}

#[derive(Clone, Copy, ValueEnum)]
enum ReportFormat {
    Table,
    Csv,
    Json,
}

#[tokio::main]
async fn main() -> ExitCode {
    // The stored events contain the VMs' cloud-init user data, which may hold secrets.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    log.with_env_filter("info,sqlx=warn").with_target(false).init();
    match run(parse_args()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("dwhd: {}", error_chain(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

/// Reports and queries read the service's database unless another one is given.
fn parse_args() -> Args {
    let matches = Args::command().get_matches();
    let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let is_read_only = matches!(args.command, Some(Command::Report { .. } | Command::Query { .. }));
    args.has_explicit_database = matches.value_source("database") != Some(ValueSource::DefaultValue);
    if is_read_only
        && !args.has_explicit_database
        && let Some(database) = common::warehouse::service_database()
    {
        args.database = database;
    }
    args
}

/// Logs an error unless it repeats the last one, as it does for as long as a host waits for `init` or `join`.
fn log_once(last_message: &mut String, operation: &str, result: anyhow::Result<()>) {
    let message = result.err().map(|error| error_chain(error.as_ref())).unwrap_or_default();
    if !message.is_empty() && message != *last_message {
        tracing::error!("{operation}: {message}");
    }
    *last_message = message;
}

fn ensure_free_space(sqlite_file: Option<&Path>) -> anyhow::Result<()> {
    let Some(file) = sqlite_file else { return Ok(()) };
    let is_low = rustix::fs::statvfs(file).is_ok_and(|stats| stats.f_bavail * stats.f_frsize < (RESERVED_MIB << 20));
    anyhow::ensure!(
        !is_low,
        "samples are not read, because the file system of {} has less than {RESERVED_MIB} MiB free; free some space",
        file.display()
    );
    Ok(())
}

fn print_line(line: impl Display) -> io::Result<()> {
    write_stdout(&format!("{line}\n"))
}

/// Writes to stdout. A closed pipe, as in `dwhd query ... | head`, is not an error.
fn write_stdout(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

async fn follow_loop(database: &Database, client: &Client, retention: Retention) {
    let (mut cached_projection, mut last_error) = (None, String::new());
    loop {
        let result = follow(database, client, true, &mut cached_projection, retention.minutes_ms).await;
        log_once(&mut last_error, "cannot update the history", result.map(drop));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Pulls the hosts' samples and aggregates them, forever.
async fn statistics_loop(database: &Database, client: &Client, retention: Retention, database_url: &str) {
    let sqlite_file = database_url.strip_prefix("sqlite:").map(Path::new);
    let (mut poller, mut last_error) = (SamplePoller::default(), String::new());
    loop {
        let update = async {
            let free_space = ensure_free_space(sqlite_file);
            if free_space.is_ok() {
                poller.poll_hosts(database, client).await?;
            }
            // Also when space is low, because aggregation deletes expired rows.
            database.aggregate(now_ms(), retention).await.and(free_space)?;
            // Not earlier, because a database that has just resumed lacks the samples of some hosts.
            StandbyNotice::for_database(database_url).remove()
        };
        let result = update.await;
        log_once(&mut last_error, "cannot update the statistics", result);
        tokio::time::sleep(PULL_INTERVAL).await;
    }
}

/// Serves charts and reports to hostd, if this machine is a host.
async fn serve_charts_loop(database: &Database, database_url: &str, connection: &Connection) {
    let socket = connection.socket.with_file_name(HistoryQuery::SOCKET);
    if !connection.server.is_empty() {
        return;
    }
    let worker = || {
        // This path still leads to the running release after a package upgrade.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        // The URL is not an argument, because it may contain a password.
        command.arg0("dwhd").arg("report-worker").env("QUORATE_DATABASE", database_url);
        command
    };
    loop {
        if let Err(error) = serve(database, &socket, Some(&worker)).await {
            tracing::warn!("cannot serve charts and reports on {}: {error}", socket.display());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn connect(connection: &Connection) -> anyhow::Result<Client> {
    Ok(Client::new(&connection.clone().options().map_err(anyhow::Error::msg)?)?)
}

/// Records and serves the history. Returns only if the database cannot be opened.
async fn record(args: &Args, client: &Client) -> anyhow::Result<()> {
    let (database, retention) = (Database::open(&args.database, true).await?, args.keep.to_retention());
    tokio::join!(
        follow_loop(&database, client, retention),
        statistics_loop(&database, client, retention, &args.database),
        serve_charts_loop(&database, &args.database, &args.connection)
    );
    Ok(())
}

async fn run_service(args: &Args) -> anyhow::Result<()> {
    let (client, is_remote) = (connect(&args.connection)?, !args.connection.server.is_empty());
    let default_policy =
        if args.has_explicit_database || is_remote { RecordPolicy::Always } else { RecordPolicy::Elected };
    if args.record.unwrap_or(default_policy) == RecordPolicy::Always {
        return record(args, &client).await;
    }
    anyhow::ensure!(!is_remote, "--record elected conflicts with --server, because only hosts are elected; omit one");
    loop {
        election::wait_until_elected(&client, &StandbyNotice::for_database(&args.database)).await;
        // Cancelling is as safe as a crash: every write is a transaction.
        tokio::select! {
            result = record(args, &client) => return result,
            () = election::wait_until_replaced(&client) => {}
        }
    }
}

/// The outdated database of a host that is not elected is read only on request.
fn check_standby(args: &Args) -> anyhow::Result<()> {
    let Some(notice) = StandbyNotice::for_database(&args.database).read() else { return Ok(()) };
    anyhow::ensure!(
        args.has_explicit_database,
        "{notice}; run the command there, or add --database {} to read what this host recorded earlier",
        args.database
    );
    eprintln!("warning: this database is no longer updated, because {notice}");
    Ok(())
}

async fn run(args: Args) -> anyhow::Result<bool> {
    if let None | Some(Command::Run) = args.command {
        return run_service(&args).await.map(|()| true);
    }
    if let Some(Command::Report { .. } | Command::Query { .. }) = args.command {
        check_standby(&args)?;
    }
    if let Some(Command::Manual) = args.command {
        clap_mangen::Man::new(Args::command()).section("8").render(&mut std::io::stdout())?;
        return Ok(true);
    }
    if let Some(Command::ReportWorker) = args.command {
        let request: ReportRequest = serde_json::from_reader(io::stdin())?;
        write_stdout(&dwh::report::worker::respond(&args.database, &request).await?)?;
        io::stdout().flush()?;
        return Ok(true);
    }
    let command = args.command.unwrap_or(Command::Run);
    let database = Database::open(&args.database, matches!(command, Command::Catchup)).await?;
    match command {
        Command::Catchup => {
            let (client, retention) = (connect(&args.connection)?, args.keep.to_retention());
            let head = follow(&database, &client, false, &mut None, retention.minutes_ms).await?;
            SamplePoller::default().poll_hosts(&database, &client).await?;
            database.aggregate(now_ms(), retention).await?;
            print_line(format_args!("the database is up to date at seq {head}"))?;
            Ok(true)
        }
        Command::Rebuild => {
            let projection = database.rebuild().await?;
            print_line(format_args!("rebuilt all tables from the events up to seq {}", projection.head()))?;
            Ok(true)
        }
        Command::Verify => {
            let (expected, actual) = database.verify().await?;
            print_line(format_args!(
                "{} events yield {} rows, digest {}",
                expected.events, expected.rows, expected.digest
            ))?;
            print_line(format_args!("the tables hold {} rows, digest {}", actual.rows, actual.digest))?;
            let is_consistent = expected == actual;
            print_line(match is_consistent {
                true => "verify: ok",
                false => "verify: the tables differ from the events; run `dwhd rebuild`",
            })?;
            Ok(is_consistent)
        }
        Command::Query { sql } => {
            let mut table = comfy_table::Table::new();
            table.load_style(comfy_table::presets::NOTHING).add_rows(database.query(&sql).await?);
            print_line(table)?;
            Ok(true)
        }
        Command::Report { args: ReportArgs { about, from, to, count, .. }, output, if_complete } => {
            let (from_ms, to_ms) = (from.as_millisecond(), to.map_or_else(now_ms, |to| to.as_millisecond()));
            anyhow::ensure!(from_ms < to_ms, "--from must be before --to");
            let status = database.status(Period { from_ms, to_ms }, now_ms()).await?;
            if let Some(lag) = status.lag(status.seq, to_ms.min(now_ms()).max(0).unsigned_abs()) {
                anyhow::ensure!(!if_complete, lag.message);
                eprintln!("warning: {}", lag.message);
            }
            let kind = ReportKind::from_name(&about).expect("clap accepts only the names of reports");
            let report = database.report(&ReportRequest { kind, from_ms, to_ms, count, projects: None }, None).await?;
            match output {
                ReportFormat::Csv => write_stdout(&report.without_sparkline_column().csv())?,
                ReportFormat::Json => {
                    print_line(serde_json::to_string_pretty(&report.without_sparkline_column().rows)?)?
                }
                ReportFormat::Table => {
                    let mut table = comfy_table::Table::new();
                    let titles = report.columns.iter().map(|title| title.replace('_', " ").to_uppercase());
                    table.load_style(comfy_table::presets::NOTHING).set_header(titles).add_rows(table_rows(&report));
                    print_line(table)?;
                    if let Some(note) = missing_rows_note(&report) {
                        eprintln!("{note}");
                    }
                }
            }
            Ok(true)
        }
        Command::Run | Command::Manual | Command::ReportWorker => Ok(true),
    }
}
