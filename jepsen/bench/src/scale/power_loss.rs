//! The failure phases. Each fails unless every guest runs again, and none had two VMMs at once.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, ensure};
use hostd_api::event::EventsQuery;
use hostd_api::routes;
use hostd_api::status::Role;
use hostd_client::client::Client;
use hostd_client::client::events::StreamItem;
use statemachine::Seq;

use super::guests::Guests;
use super::hosts::Hosts;
use super::processes::VmmMonitor;
use super::report::print_usage;
use super::usage::Sample;
use super::{roles, wait_until_hosts_are_up};

/// Fills the last host that does not lead up to `count` guests, and cuts its power.
pub(super) async fn fail_one_host(
    hosts: &mut Hosts,
    guests: &mut Guests,
    count: usize,
    timeout: Duration,
) -> anyhow::Result<()> {
    let victim = roles(hosts).await?.iter().rposition(|role| *role != Role::Leader).context("all hosts lead")?;
    let name = hosts.all[victim].name.as_str();
    let guests_on_victim = VmmMonitor::start(&guests.0).hosts_by_vm()?.values().filter(|host| *host == name).count();
    guests.add(hosts, &vec![name; count.saturating_sub(guests_on_victim)], timeout).await?;
    cut_power("one host loses power", hosts, guests, &[victim], timeout).await
}

/// Cuts the power of the leader and of hosts that do not vote, because no guest restarts without a quorum.
pub(super) async fn fail_third_of_hosts(hosts: &mut Hosts, guests: &Guests, timeout: Duration) -> anyhow::Result<()> {
    let roles = roles(hosts).await?;
    let leader = roles.iter().position(|role| *role == Role::Leader).context("the site has no leader")?;
    let non_voters = (0..roles.len()).rev().filter(|index| matches!(roles[*index], Role::Learner | Role::Puller));
    let victims: Vec<usize> = std::iter::once(leader).chain(non_voters).take(roles.len() / 3).collect();
    cut_power("a third of the hosts lose power, including the leader", hosts, guests, &victims, timeout).await
}

pub(super) async fn fail_whole_site(hosts: &mut Hosts, guests: &Guests, timeout: Duration) -> anyhow::Result<()> {
    let all_hosts = Vec::from_iter(0..hosts.all.len());
    cut_power("the whole site loses power and returns", hosts, guests, &all_hosts, timeout).await
}

async fn cut_power(
    title: &str,
    hosts: &mut Hosts,
    guests: &Guests,
    victims: &[usize],
    timeout: Duration,
) -> anyhow::Result<()> {
    eprintln!("{title}");
    let monitor = VmmMonitor::start(&guests.0);
    guests.wait_until_running(hosts, &monitor, timeout).await?;
    let names: Vec<String> = victims.iter().map(|index| hosts.all[*index].name.clone()).collect();
    let vmms_on_victims = || anyhow::Ok(monitor.hosts_by_vm()?.values().filter(|host| names.contains(host)).count());
    let lost_guests = vmms_on_victims()?;
    ensure!(lost_guests > 0, "the hosts that lose power have no guests; raise --guests");
    let head = hosts.client()?.call(routes::status()).await?.member.context("the host is no member")?.applied_seq;
    let is_whole_site = victims.len() == hosts.all.len();

    let mut sample = Sample::take(hosts).await?;
    let (began, began_ms) = (Instant::now(), i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?);
    hosts.power_off(victims)?;
    ensure!(vmms_on_victims()? == 0, "VMMs have survived the power loss of their host");
    if is_whole_site {
        hosts.power_on(victims)?;
        sample = Sample::take(hosts).await?;
    }
    guests.wait_until_running(hosts, &monitor, timeout).await?;
    let running_s = began.elapsed().as_secs_f64();
    print_usage(&format!("{} hosts, {title}", hosts.all.len()), &sample.usage_until_now(hosts).await?);

    let fence_times = event_times_ms(hosts.client()?, head, "HostFenced").await?;
    let permit_times = event_times_ms(hosts.client()?, head, "VmPermitGranted").await?;
    let last_permit = permit_times.last().context("guests have restarted without a permit in the log")?;
    let seconds = |from_ms: i64, to_ms: i64| (to_ms - from_ms) as f64 / 1000.0;
    println!("\n  guests lost: {lost_guests} of {}; new permits: {}", guests.0.len(), permit_times.len());
    println!("  hosts without power: {}; fenced: {}", victims.len(), fence_times.len());
    if let Some(first_fenced) = fence_times.first() {
        println!("  from the power loss to the first HostFenced: {:.2} s", seconds(began_ms, *first_fenced));
        println!("  from the first HostFenced to the last permit: {:.2} s", seconds(*first_fenced, *last_permit));
    }
    println!("  from the power loss to the last permit: {:.2} s", seconds(began_ms, *last_permit));
    println!("  from the power loss until all guests run: {running_s:.1} s");

    // A host that returns has permits in its stale state, and must not start their guests.
    if !is_whole_site {
        hosts.power_on(victims)?;
    }
    wait_until_hosts_are_up(hosts, timeout).await?;
    guests.wait_until_running(hosts, &monitor, timeout).await?;
    println!("  all hosts are back, every guest runs, and none ran twice");
    Ok(())
}

/// The log times of the events of one kind, in order.
async fn event_times_ms(client: &Client, after: Seq, kind: &str) -> anyhow::Result<Vec<i64>> {
    let (after_seq, kind) = (Some(after), Some(kind.to_owned()));
    let mut events = client.events(EventsQuery { after_seq, kind, follow: Some(false), ..Default::default() }).await?;
    let mut times = Vec::new();
    while let Some(item) = events.next().await? {
        if let StreamItem::Event(event) = item {
            times.push(event.at.as_millisecond());
        }
    }
    Ok(times)
}
