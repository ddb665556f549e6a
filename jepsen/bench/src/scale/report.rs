//! Prints the usage of a site by role, and how it grows with the site.

use std::collections::BTreeMap;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use hostd_api::status::Role;
use hostd_client::client::Client;

use super::usage::{HostUsage, Metric, SiteUsage, Values};

const COUNTER_PREFIXES: [&str; 4] = ["quorate_background_task_", "quorate_http_", "quorate_lease_", "quorate_raft_"];
const MEDIAN: f64 = 0.5;
const WORST: f64 = 1.0;

fn with_role(usage: &SiteUsage, role: Role) -> Vec<&HostUsage> {
    usage.hosts.iter().filter(|host| host.role == role).collect()
}

/// The hosts of which a large site consists: those outside the Raft group and, if there are such, without history.
fn followers(usage: &SiteUsage) -> Vec<&HostUsage> {
    let pullers = with_role(usage, Role::Puller);
    let without_history: Vec<_> = pullers.iter().copied().filter(|host| !host.records_history).collect();
    if without_history.is_empty() { pullers } else { without_history }
}

/// The quantile of each metric on its own. Empty if there are no hosts.
fn quantile(hosts: &[&HostUsage], quantile: f64) -> Values {
    let metric_quantile = |metric: &Metric| {
        let mut values: Vec<f64> = hosts.iter().map(|host| host.values[metric]).collect();
        values.sort_by(f64::total_cmp);
        (*metric, values[((values.len() - 1) as f64 * quantile).round() as usize])
    };
    hosts.first().into_iter().flat_map(|host| host.values.keys()).map(metric_quantile).collect()
}

pub(super) fn print_usage(title: &str, usage: &SiteUsage) {
    let mut table = Table::new();
    let titles = usage.hosts.first().into_iter().flat_map(|host| host.values.keys()).map(|metric| metric.title());
    table.load_style(ASCII_MARKDOWN).set_header(["role", "hosts"].into_iter().chain(titles));
    for (name, hosts, rank) in [
        ("leader", with_role(usage, Role::Leader), MEDIAN),
        ("other voters, median", with_role(usage, Role::Follower), MEDIAN),
        ("learners, median", with_role(usage, Role::Learner), MEDIAN),
        ("followers, median", followers(usage), MEDIAN),
        ("followers, worst", followers(usage), WORST),
        ("history hosts, median", usage.hosts.iter().filter(|host| host.records_history).collect(), MEDIAN),
    ] {
        if !hosts.is_empty() {
            let cells = quantile(&hosts, rank).into_values().map(|value| format!("{value:.1}"));
            table.add_row([name.to_owned(), hosts.len().to_string()].into_iter().chain(cells));
        }
    }
    let SiteUsage { seconds, commits, machine_idle_cpus, .. } = usage;
    println!(
        "\n{title}: {seconds:.0} s, {commits} commits, {machine_idle_cpus:.2} CPUs of the machine idle\n\n{table}"
    );
}

/// Compares the usage of a larger site with that of a smaller one.
pub(super) fn print_growth(title: &str, small: &SiteUsage, large: &SiteUsage) {
    let leader = |usage| with_role(usage, Role::Leader);
    println!("\n{title}, {} hosts relative to {}:", large.hosts.len(), small.hosts.len());
    for (name, small, large) in
        [("median follower", followers(small), followers(large)), ("leader", leader(small), leader(large))]
    {
        let (small, large) = (quantile(&small, MEDIAN), quantile(&large, MEDIAN));
        let ratio = |metric| Some(large.get(&metric)? / small.get(&metric)?);
        match ratio(Metric::ServicesCpu).zip(ratio(Metric::Packets)) {
            Some((cpu, packets)) => println!("  {name}: {cpu:.2} times the CPU time, {packets:.2} times the packets"),
            None => println!("  {name}: one of the sites has none"),
        }
    }
}

/// The counters of a host's `/metrics`, by series.
pub(super) async fn scrape_counters(client: &Client) -> anyhow::Result<BTreeMap<String, f64>> {
    let (status, body) = client.send_verbatim("GET", "/metrics", None).await?;
    anyhow::ensure!(status == 200, "/metrics returned status {status}");
    let counter = |line: &str| {
        let (series, value) = line.rsplit_once(' ')?;
        let is_wanted = series.contains("_total") && COUNTER_PREFIXES.iter().any(|prefix| series.starts_with(prefix));
        is_wanted.then_some((series.to_owned(), value.parse().ok()?))
    };
    Ok(String::from_utf8_lossy(&body).lines().filter_map(counter).collect())
}

pub(super) fn print_counters(host: &str, before: &BTreeMap<String, f64>, after: &BTreeMap<String, f64>) {
    println!("\nincrease of the counters of {host}:");
    for (series, value) in after {
        let increase = value - before.get(series).unwrap_or(&0.0);
        if increase >= 0.001 {
            println!("{increase:12.3} {series}");
        }
    }
}
