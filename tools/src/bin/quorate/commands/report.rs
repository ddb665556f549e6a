//! `quorate report`. On a host it runs `dwhd report`, which needs no running service and has no size limit. With a
//! server, a context or a project, it uses the API.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;

use clap::Parser;
use clap::parser::ValueSource;
use hostd_api::report::{ReportQuery, ReportView};
use hostd_client::report::{ReportArgs, ReportFormat};
use tools::client::Client;

use super::login;
use crate::args::Format;
use crate::exit::Failure;
use crate::output::{self, Table};
use crate::syntax;

const CONNECTION_OPTIONS: [&str; 6] = ["--server", "--socket", "--ca", "--token-file", "--context", "--project"];

/// Print a report
#[derive(Parser)]
#[command(bin_name = "quorate report", no_binary_name = true, max_term_width = 110)]
struct RemoteReport {
    #[command(flatten)]
    args: ReportArgs,
}

/// `words` is the end of the command line. clap leaves it unparsed, because its `-o` also accepts `csv`.
pub async fn run(words: &[OsString]) -> Result<(), Failure> {
    let (connection_options, report_options) = split_options(words);
    let mut line: Vec<OsString> = std::env::args_os().collect();
    line.truncate(line.len() - words.len());
    line.splice(1..1, connection_options);
    let (mut cli, matches) = syntax::parse(&mut syntax::command(), &line).unwrap_or_else(|error| error.exit());

    let is_option = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let selects_site = ["server", "context", "project"].into_iter().any(is_option);
    if words.iter().any(|word| option_name(word) == "--database")
        || !selects_site && std::env::var_os("QUORATE_DATABASE").is_some()
    {
        if is_option("project") {
            return Err(Failure::Usage("--project conflicts with --database; specify only one".to_owned()));
        }
        return exec_dwhd(&report_options);
    }
    login::apply_context(&mut cli, &matches)?;
    if cli.connection.server.is_empty() && cli.project.is_none() {
        return exec_dwhd(&report_options);
    }

    let args = RemoteReport::parse_from(report_options).args;
    let client = Client::new(&cli.connection.options().map_err(Failure::Usage)?)?.in_project(cli.project.as_deref());
    let query = ReportQuery { from: Some(args.from), to: args.to, count: Some(args.count) };
    let report: ReportView = client.get(&["v1", "reports", &args.about], &query).await?;
    if let Some(lag) = &report.lag {
        output::warn(&format!("warning: {}", lag.message));
    }
    let format = match args.output {
        Some(ReportFormat::Csv) => return output::print(&report.csv()),
        Some(ReportFormat::Json) => Format::Json,
        Some(ReportFormat::Table) => Format::Table,
        None => cli.output,
    };
    output::done(format, &report.rows, table(&report).trim_end())
}

fn option_name(word: &OsString) -> &str {
    word.to_str().and_then(|word| word.split('=').next()).unwrap_or_default()
}

/// The [`CONNECTION_OPTIONS`] with their values, and the other words.
fn split_options(words: &[OsString]) -> (Vec<OsString>, Vec<OsString>) {
    let (mut connection, mut others, mut words) = (Vec::new(), Vec::new(), words.iter());
    while let Some(word) = words.next() {
        if !CONNECTION_OPTIONS.contains(&option_name(word)) {
            others.push(word.clone());
            continue;
        }
        connection.push(word.clone());
        if word == option_name(word) {
            connection.extend(words.next().cloned());
        }
    }
    (connection, others)
}

fn table(report: &ReportView) -> String {
    let titles: Vec<String> = report.columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
    let mut table = Table::with_header(&titles.iter().map(String::as_str).collect::<Vec<_>>());
    report.texts().for_each(|cells| table.row(cells));
    table.render()
}

/// Prefers the `dwhd` next to this binary.
fn exec_dwhd(options: &[OsString]) -> Result<(), Failure> {
    let beside = std::env::current_exe().ok().map(|own| own.with_file_name("dwhd")).filter(|path| path.exists());
    let program = beside.unwrap_or_else(|| "dwhd".into());
    let error = std::process::Command::new(&program).arg("report").args(options).exec();
    Err(Failure::Local(format!("cannot run {}: {error}; it is in the package `quorate`", program.display())))
}
