//! `quorate report`. For the site of this host it runs `dwhd report`, which needs no running service and has no size
//! limit. It uses the API for a server, a context or a project, and where the local warehouse is absent or incomplete.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use clap::parser::ValueSource;
use clap::{Parser, ValueEnum};
use hostd_api::report::{ReportKind, ReportQuery, ReportView};
use hostd_api::routes;
use hostd_client::client::{Client, ClientError, Options};
use hostd_client::report::{ReportArgs, missing_rows_note, table_rows};

use crate::args::Format;
use crate::commands::login;
use crate::exit::Failure;
use crate::output::{self, Table};
use crate::syntax;

const CONNECTION_OPTIONS: [&str; 6] = ["--server", "--socket", "--ca", "--token-file", "--context", "--project"];

/// Report uptime, usage, capacity and changes
#[derive(Parser)]
#[command(bin_name = "quorate report", no_binary_name = true, max_term_width = 110)]
#[command(after_help = "For a server, a context or a project, or without a complete local warehouse, it uses the API.

Examples:
  quorate report uptime --from 30d
  quorate report changes --project shop -o csv")]
struct ReportOptions {
    #[command(flatten)]
    args: ReportArgs,
    /// Output format [default: table]
    #[arg(long, short, value_enum)]
    output: Option<ReportFormat>,
    /// Read this database: sqlite:PATH, or postgres://USER:PASSWORD@HOST/DATABASE [env: QUORATE_DATABASE]
    #[arg(long)]
    database: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ReportFormat {
    #[value(alias = "wide")]
    Table,
    Csv,
    Json,
    Yaml,
}

/// `words` is the end of the command line. clap leaves it unparsed, because its `-o` also accepts `csv`.
pub(crate) async fn run(arguments: &[OsString]) -> Result<(), Failure> {
    let (connection_options, report_options) = split_options(arguments);
    let mut command_line: Vec<OsString> = std::env::args_os().collect();
    command_line.truncate(command_line.len() - arguments.len());
    command_line.splice(1..1, connection_options);
    let (mut cli, matches) = syntax::parse(&mut syntax::command(), &command_line).unwrap_or_else(|error| error.exit());
    let ReportOptions { args, output: format, database } = ReportOptions::parse_from(report_options);
    let format = format.unwrap_or(match cli.output {
        Format::Table => ReportFormat::Table,
        Format::Json => ReportFormat::Json,
        Format::Yaml => ReportFormat::Yaml,
    });

    let is_on_command_line = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    if cli.project.is_some() && !ReportKind::from_name(&args.about).is_some_and(ReportKind::supports_projects) {
        let why = format!("report {} covers the whole site", args.about);
        if is_on_command_line("project") {
            return Err(Failure::Usage(format!("{why}; omit --project, or run `quorate report projects`")));
        }
        output::warn(&format!("warning: {why}, not only the project of QUORATE_PROJECT"));
    }
    // The options that select a site override QUORATE_DATABASE, which overrides the current context.
    let selects_site = ["server", "context", "project"].into_iter().any(is_on_command_line);
    if database.is_some() || !selects_site && std::env::var_os("QUORATE_DATABASE").is_some() {
        if cli.project.is_some() {
            let why =
                "--project conflicts with --database, also as QUORATE_PROJECT and QUORATE_DATABASE; specify only one";
            return Err(Failure::Usage(why.to_owned()));
        }
        return output::print(&report_from_dwhd(&args, database.as_deref(), format, &[])?);
    }
    login::apply_context(&mut cli, &matches)?;
    if cli.project.is_none() && cli.connection.server.is_empty() {
        return output::print(&report_from_local_site(&cli.connection.socket, &args, format).await?);
    }
    let client = Client::new(&cli.connection.options().map_err(Failure::Usage)?)?.in_project(cli.project.as_deref());
    output::print(&report_from_api(&client, &args, format).await?)
}

/// A complete local warehouse, or else the best one that this host's hostd finds, or else the incomplete local one.
async fn report_from_local_site(socket: &Path, args: &ReportArgs, format: ReportFormat) -> Result<String, Failure> {
    if let Ok(text) = report_from_dwhd(args, None, format, &["--if-complete"]) {
        return Ok(text);
    }
    if !socket.exists() {
        return report_from_dwhd(args, None, format, &[]);
    }
    let client = Client::new(&Options::Socket(socket.to_owned()))?;
    report_from_api(&client, args, format).await.or_else(|api_error| {
        let is_api_problem = matches!(&api_error, Failure::Client(ClientError::Problem(_)));
        report_from_dwhd(args, None, format, &[])
            .map_err(|local_error| if is_api_problem { api_error } else { local_error })
    })
}

async fn report_from_api(client: &Client, args: &ReportArgs, format: ReportFormat) -> Result<String, Failure> {
    let query = ReportQuery { from: Some(args.from), to: args.to, count: Some(args.count) };
    let report = client.call(routes::reports_show(&args.about).query(&query)).await?;
    let report = match format {
        ReportFormat::Table => report.with_sparkline_column(),
        _ => report.without_sparkline_column(),
    };
    if let Some(lag) = &report.lag {
        output::warn(&format!("warning: {}", lag.message));
    }
    if let Some(note) = missing_rows_note(&report).filter(|_| format == ReportFormat::Table) {
        output::warn(note);
    }
    Ok(match format {
        ReportFormat::Table => render_table(&report),
        ReportFormat::Csv => report.csv(),
        ReportFormat::Json => output::serialize(Format::Json, &report.rows)?,
        ReportFormat::Yaml => output::serialize(Format::Yaml, &report.rows)?,
    })
}

fn option_name(word: &OsString) -> &str {
    word.to_str().and_then(|word| word.split('=').next()).unwrap_or_default()
}

/// The [`CONNECTION_OPTIONS`] with their values, and the other words.
fn split_options(arguments: &[OsString]) -> (Vec<OsString>, Vec<OsString>) {
    let (mut connection, mut report_options, mut arguments) = (Vec::new(), Vec::new(), arguments.iter());
    while let Some(word) = arguments.next() {
        if !CONNECTION_OPTIONS.contains(&option_name(word)) {
            report_options.push(word.clone());
            continue;
        }
        connection.push(word.clone());
        if word == option_name(word) {
            connection.extend(arguments.next().cloned());
        }
    }
    (connection, report_options)
}

fn render_table(report: &ReportView) -> String {
    let titles: Vec<String> = report.columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
    let mut table = Table::with_header(&titles.iter().map(String::as_str).collect::<Vec<_>>());
    table_rows(report).for_each(|cells| table.row(cells));
    table.render()
}

/// Prefers the `dwhd` next to this binary.
fn report_from_dwhd(
    args: &ReportArgs,
    database: Option<&str>,
    format: ReportFormat,
    flags: &[&str],
) -> Result<String, Failure> {
    let sibling_binary =
        std::env::current_exe().ok().map(|current_exe| current_exe.with_file_name("dwhd")).filter(|path| path.exists());
    let program = sibling_binary.unwrap_or_else(|| "dwhd".into());
    let mut dwhd = Command::new(&program);
    dwhd.arg("report").arg(&args.about).args([format!("--from={}", args.from), format!("--count={}", args.count)]);
    dwhd.args(args.to.map(|to| format!("--to={to}"))).envs(database.map(|url| ("QUORATE_DATABASE", url)));
    dwhd.args(flags).arg(match format {
        ReportFormat::Table => "--output=table",
        ReportFormat::Csv => "--output=csv",
        ReportFormat::Json | ReportFormat::Yaml => "--output=json",
    });
    let result = dwhd.output().map_err(|error| {
        Failure::Local(format!("cannot run {}: {error}; it is in the package `quorate`", program.display()))
    })?;
    let stderr = String::from_utf8_lossy(&result.stderr);
    if !result.status.success() {
        return Err(Failure::Local(match stderr.trim() {
            "" => format!("dwhd failed ({})", result.status),
            message => message.to_owned(),
        }));
    }
    eprint!("{stderr}");
    if format != ReportFormat::Yaml {
        return Ok(String::from_utf8_lossy(&result.stdout).into_owned());
    }
    let rows: serde_json::Value = serde_json::from_slice(&result.stdout)
        .map_err(|error| Failure::Local(format!("dwhd printed invalid JSON: {error}")))?;
    output::serialize(Format::Yaml, &rows)
}
