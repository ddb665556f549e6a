//! `dwhd`: see [`dwh`].

mod settings;

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use common::causes::in_full;
use dwh::aggregate::Keep;
use dwh::chart;
use dwh::database::Database;
use dwh::follow::{follow, now_ms};
use dwh::pull::{PULL_EVERY, Pull};
use dwh::report::{self, Period};
use hostd_api::chart::HistoryQuestion;
use hostd_client::client::Client;
use hostd_client::connection::Connection;
use hostd_client::duration::{moment, parse_duration};

/// A host that restarts, a database that is away: all is taken up again where it broke off.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
/// The default database shares its file system with the Raft log, which statistics must not fill.
const RESERVED_MIB: u64 = 512;

/// Writes the history of a site into a database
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
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    keep: Kept,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum About {
    /// How long each VM was up, and was not though it should have been
    Uptime,
    /// The same of hosts
    Hosts,
    /// What hosts and their storage have, what is taken, and when it is full
    Capacity,
    /// VMs that use most
    Top,
    /// What people had changed, and who
    Changes,
}

#[derive(Clone, Copy, Default, clap::ValueEnum)]
enum Format {
    #[default]
    Table,
    Csv,
    Json,
}

/// How long statistics are kept
#[derive(clap::Args)]
struct Kept {
    /// Those of minutes
    #[arg(long, global = true, env = "QUORATE_KEEP_MINUTES", value_name = "TIME", value_parser = parse_duration, default_value = "48h")]
    keep_minutes: Duration,
    /// Those of hours
    #[arg(long, global = true, env = "QUORATE_KEEP_HOURS", value_name = "TIME", value_parser = parse_duration, default_value = "60d")]
    keep_hours: Duration,
    /// Those of days
    #[arg(long, global = true, env = "QUORATE_KEEP_DAYS", value_name = "TIME", value_parser = parse_duration, default_value = "1826d")]
    keep_days: Duration,
}

impl Kept {
    fn times(&self) -> Keep {
        let ms = |time: &Duration| time.as_millis() as i64;
        Keep { minutes_ms: ms(&self.keep_minutes), hours_ms: ms(&self.keep_hours), days_ms: ms(&self.keep_days) }
    }
}

#[derive(Subcommand)]
enum Command {
    /// Follow the site for good; the same as no command
    Run,
    /// Write what there is up to now, and end
    Catchup,
    /// Make all tables from the events again
    Rebuild,
    /// Compare the tables with what the events say
    Verify,
    /// What was, for people; also as `quorate report`
    #[command(
        after_help = "Examples:\n  quorate report uptime --from 30d\n  quorate report changes --from 2026-12-01 --to 2026-12-08 -o csv"
    )]
    Report {
        #[arg(value_enum)]
        about: About,
        /// A time like 2026-12-01 or "2026-12-01 08:30", or so long ago: 90m, 30d
        #[arg(long, value_name = "WHEN", default_value = "7d", value_parser = moment_ms)]
        from: i64,
        /// Now, when left out
        #[arg(long, value_name = "WHEN", value_parser = moment_ms)]
        to: Option<i64>,
        /// VMs in `top`
        #[arg(long, default_value_t = 10)]
        count: u32,
        #[arg(long, short, value_enum, default_value_t)]
        output: Format,
    },
    /// Ask the database
    #[command(
        after_help = "Example:\n  dwhd query \"SELECT name, status, host_name, (to_ms - from_ms) / 1000 AS seconds FROM v1_vm_statuses\""
    )]
    Query { sql: String },
    /// Print the manual page, and end
    #[command(hide = true)]
    Manual,
}

fn moment_ms(text: &str) -> Result<i64, String> {
    moment(text).map(|at| at.as_millisecond())
}

#[tokio::main]
async fn main() -> ExitCode {
    // The log has what people wrote into their VMs' user data.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let log = tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(std::io::stderr().is_terminal());
    log.with_env_filter("info,sqlx=warn").with_target(false).init();
    match run(parse_args()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("dwhd: {}", in_full(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

/// Reports and queries read the service's database unless another one is given.
fn parse_args() -> Args {
    let matches = Args::command().get_matches();
    let mut args = Args::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let only_reads = matches!(args.command, Some(Command::Report { .. } | Command::Query { .. }));
    if only_reads
        && matches.value_source("database") == Some(ValueSource::DefaultValue)
        && let Some(database) = settings::service_database()
    {
        args.database = database;
    }
    args
}

/// Logs an error unless it repeats the last one, as it does for as long as a host waits for `init` or `join`.
fn log_once(last: &mut String, operation: &str, result: anyhow::Result<()>) {
    let message = result.err().map(|error| in_full(error.as_ref())).unwrap_or_default();
    if !message.is_empty() && message != *last {
        tracing::error!("{operation}: {message}");
    }
    *last = message;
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

fn say(line: impl Display) -> io::Result<()> {
    put(&format!("{line}\n"))
}

/// Whoever reads it may have enough, as `dwhd query ... | head` has, which is no fault.
fn put(text: &str) -> io::Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

async fn follow_for_good(database: &Database, client: &Client, keep: Keep) {
    let (mut known, mut last_error) = (None, String::new());
    loop {
        let followed = follow(database, client, true, &mut known, keep.minutes_ms).await;
        log_once(&mut last_error, "the history waits", followed.map(drop));
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}

/// Samples of the hosts, and what is made of them.
async fn measure_for_good(database: &Database, client: &Client, keep: Keep, sqlite_file: Option<&Path>) {
    let (mut pull, mut last_error) = (Pull::default(), String::new());
    loop {
        let measured = async {
            let free_space = ensure_free_space(sqlite_file);
            if free_space.is_ok() {
                pull.once(database, client).await?;
            }
            // Also when space is low, because aggregation deletes expired rows.
            database.aggregate(now_ms(), keep).await.and(free_space)
        };
        let result = measured.await;
        log_once(&mut last_error, "statistics wait", result);
        tokio::time::sleep(PULL_EVERY).await;
    }
}

/// Charts for the portal, where this machine is a host.
async fn answer_for_good(database: &Database, connection: &Connection) {
    let socket = connection.socket.with_file_name(HistoryQuestion::SOCKET);
    if !connection.server.is_empty() {
        return;
    }
    loop {
        if let Err(error) = chart::serve(database, &socket).await {
            tracing::warn!("the portal gets no charts by {}: {error}", socket.display());
        }
        tokio::time::sleep(AGAIN_AFTER).await;
    }
}

async fn run(args: Args) -> anyhow::Result<bool> {
    if let Some(Command::Manual) = args.command {
        clap_mangen::Man::new(Args::command()).section("8").render(&mut std::io::stdout())?;
        return Ok(true);
    }
    let command = args.command.unwrap_or(Command::Run);
    let writes = matches!(command, Command::Run | Command::Catchup);
    let database = Database::open(&args.database, writes).await?;
    let client = || anyhow::Ok(Client::new(&args.connection.clone().options().map_err(anyhow::Error::msg)?)?);
    match command {
        Command::Run => {
            let (client, keep) = (client()?, args.keep.times());
            tokio::join!(
                follow_for_good(&database, &client, keep),
                measure_for_good(&database, &client, keep, args.database.strip_prefix("sqlite:").map(Path::new)),
                answer_for_good(&database, &args.connection)
            );
            Ok(true)
        }
        Command::Catchup => {
            let (client, keep) = (client()?, args.keep.times());
            let head = follow(&database, &client, false, &mut None, keep.minutes_ms).await?;
            Pull::default().once(&database, &client).await?;
            database.aggregate(now_ms(), keep).await?;
            say(format_args!("all up to seq {head} is in the database"))?;
            Ok(true)
        }
        Command::Rebuild => {
            let history = database.rebuild().await?;
            say(format_args!("all tables are made again from the events up to seq {}", history.head()))?;
            Ok(true)
        }
        Command::Verify => {
            let (due, held) = database.verify().await?;
            say(format_args!("{} events say {} rows, digest {}", due.events, due.rows, due.digest))?;
            say(format_args!("the tables hold {} rows, digest {}", held.rows, held.digest))?;
            let is_so = due == held;
            say(match is_so {
                true => "verify: ok",
                false => "verify: they differ; `dwhd rebuild` makes the tables again",
            })?;
            Ok(is_so)
        }
        Command::Query { sql } => {
            let mut table = comfy_table::Table::new();
            table.load_preset(comfy_table::presets::NOTHING).add_rows(database.query(&sql).await?);
            say(table)?;
            Ok(true)
        }
        Command::Report { about, from, to, count, output } => {
            let period = Period { from_ms: from, to_ms: to.unwrap_or_else(now_ms) };
            anyhow::ensure!(period.from_ms < period.to_ms, "--from is not before --to");
            let report = match about {
                About::Uptime => database.report_uptime(false, period).await?,
                About::Hosts => database.report_uptime(true, period).await?,
                About::Capacity => database.report_capacity(period).await?,
                About::Top => database.report_top(period, count).await?,
                About::Changes => database.report_changes(period).await?,
            };
            match output {
                Format::Csv => put(&report.csv())?,
                Format::Json => say(format_args!("{:#}", report.json()))?,
                Format::Table => {
                    let rows = report.rows.iter().map(|row| row.iter().map(report::text).collect::<Vec<_>>());
                    let mut table = comfy_table::Table::new();
                    let titles = report.titles.iter().map(|title| title.replace('_', " ").to_uppercase());
                    table.load_preset(comfy_table::presets::NOTHING).set_header(titles).add_rows(rows);
                    say(table)?;
                }
            }
            Ok(true)
        }
        Command::Manual => Ok(true),
    }
}
