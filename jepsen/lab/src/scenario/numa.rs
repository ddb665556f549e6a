//! `lab show numa`: a guest with dedicated CPUs and two NUMA nodes, on hosts with two nodes of two CPUs each.
//!
//! The evidence comes from the kernels, not from hostd: the guest's `/sys` and `/proc`, and the host's `/proc`.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::guest::{COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest, GuestSpec, INITRD, KERNEL};
use super::stage::ScenarioContext;
use super::table::ResultTable;
use crate::state::HostId;

pub(crate) const NODES: u32 = 2;
pub(crate) const HOST_CPUS: u32 = 4;
const SOURCE: HostId = HostId(1);
const TARGET: HostId = HostId(2);
/// The guest's 192 MiB are 96 huge pages. Each node could hold them all, so only the policy can divide them.
const HUGE_PAGES_PER_NODE: u32 = 96;
const TIMEOUT: Duration = Duration::from_secs(240);

pub(crate) async fn run(stage: &mut ScenarioContext) -> Result<()> {
    let mut table = ResultTable::default();
    for host in stage.hosts() {
        let pools = "/sys/devices/system/node/node*/hugepages/hugepages-2048kB/nr_hugepages";
        stage.sh(host, &format!("for pool in {pools}; do echo {HUGE_PAGES_PER_NODE} >$pool; done")).await?;
    }
    stage.form_ready_cluster().await?;
    stage
        .wait_until("the hosts report their huge pages", TIMEOUT, async || {
            let hosts = stage.quorate_json(SOURCE, &["host", "list"]).await?.to_string();
            Ok((hosts.matches("2MiB").count() == stage.host_count() * NODES as usize).then_some(()))
        })
        .await?;

    stage.log_step("a shared guest runs on the second host");
    let create = ["vm", "create", "web", "--memory", "128MiB", "--kernel", KERNEL, "--initrd", INITRD];
    let cmdline: &str = &format!("{COMMAND_LINE} disk=none");
    stage.quorate(SOURCE, &[&create[..], &["--cmdline", cmdline]].concat()).await?;
    let web = Guest::lookup(stage, SOURCE, "web").await?;
    stage.quorate(SOURCE, &["vm", "start", "web", "--host", &TARGET.to_string(), "--wait"]).await?;
    stage.quorate(SOURCE, &["vm", "pause", "web"]).await?;
    table.row("shared vCPU, before any booking", await_affinities(stage, TARGET, &web, "0-3").await?, "0-3");

    stage.log_step("the pinned guest starts on the first host");
    let guest_spec = GuestSpec { vcpus: 2, disks: &[], address: None, has_agent: false, is_ha: false };
    let db = Guest::define(stage, SOURCE, "db", &guest_spec).await?;
    // The second vCPU stays offline, because starting it stalls under emulated SVM (docs/development/lab.md).
    let cmdline: &str = &format!("{COMMAND_LINE} maxcpus=1");
    let pinning_options = ["--cpu-policy", "dedicated", "--numa-nodes", "2", "--pages", "2MiB", "--cmdline", cmdline];
    stage.quorate(SOURCE, &[&["vm", "set", "db"][..], &pinning_options].concat()).await?;
    let since_ns = stage.now_ns();
    stage.quorate(SOURCE, &["vm", "start", "db", "--host", &SOURCE.to_string(), "--no-wait"]).await?;
    stage.wait_for_console(SOURCE, "quorate-guest up", since_ns, GUEST_BOOT_TIMEOUT).await?;
    check_pinning(stage, &mut table, SOURCE, &db).await?;

    stage.quorate(SOURCE, &["vm", "create", "late", "--cpu-policy", "dedicated", "--kernel", KERNEL]).await?;
    let late_start = stage.try_quorate(SOURCE, &["vm", "start", "late", "--host", &SOURCE.to_string()]).await?;
    ensure!(
        late_start.stderr.contains("its free cores hold 0"),
        "a booked core was available again: {}",
        late_start.stderr
    );
    table.row("a second guest on the booked cores", "rejected", "rejected");

    stage.log_step("the pinned guest migrates next to the shared guest");
    stage.quorate(SOURCE, &["vm", "migrate", "db", "--to", &TARGET.to_string(), "--wait", "--timeout=3m"]).await?;
    ensure!(db.current_host(stage, SOURCE).await? == TARGET, "db is not on {TARGET} after its migration");
    db.wait_for_status(stage, SOURCE, "Up", TIMEOUT).await?;
    check_pinning(stage, &mut table, TARGET, &db).await?;
    table.row("shared vCPU, beside the pinned guest", await_affinities(stage, TARGET, &web, "0,2").await?, "0,2");

    stage.log_step("a reset creates new vCPU threads and zeroes the huge pages");
    let since_ns = stage.now_ns();
    stage.quorate(SOURCE, &["vm", "reset", "db"]).await?;
    stage.wait_for_console(TARGET, "quorate-guest up", since_ns, GUEST_BOOT_TIMEOUT).await?;
    check_pinning(stage, &mut table, TARGET, &db).await?;

    stage.quorate(SOURCE, &["vm", "stop", "db", "--power-off", "--wait"]).await?;
    table.row("shared vCPU, after the release", await_affinities(stage, TARGET, &web, "0-3").await?, "0-3");
    stage.quorate(SOURCE, &["vm", "stop", "web", "--power-off", "--wait"]).await?;
    table.print();
    Ok(())
}

/// Compares the guest's view with the host's. CPUs 0 and 2 stay shared, so the vCPUs can only have 1 and 3.
async fn check_pinning(stage: &ScenarioContext, table: &mut ResultTable, host: HostId, guest: &Guest) -> Result<()> {
    table.row(&format!("{host}: host CPUs of the vCPUs"), await_affinities(stage, host, guest, "1 3").await?, "1 3");

    let script = "sh cd /sys/devices/system/node; echo view: node?/cpu[0-9] $(cat node?/distance has_memory)";
    let (view, expected) =
        (guest.run_on_console(stage, host, &[script]).await?, "node0/cpu0 node1/cpu1 10 20 20 10 0-1");
    ensure!(view.contains(&format!("view: {expected}")), "the guest sees another topology: {view}");
    table.row(&format!("{host}: guest's CPUs, distances, nodes with memory"), expected, expected);

    // Touched or not, each half of the RAM must have its node's policy, and pages on no other node.
    let maps = run_for_vmm_process(stage, host, guest, "grep guest-ram /proc/$p/numa_maps").await?;
    let ram_mappings: Vec<&str> = maps.lines().collect();
    let is_on_node = |mapping: &str, node: u32| {
        mapping.contains(&format!(" prefer:{node} "))
            && mapping.contains(&format!(" N{node}="))
            && mapping.matches(" N").count() == 1
    };
    ensure!(
        ram_mappings.len() == 2 && is_on_node(ram_mappings[0], 0) && is_on_node(ram_mappings[1], 1),
        "the RAM is misplaced: {maps}"
    );
    let free_pages =
        stage.sh(host, "echo $(cat /sys/devices/system/node/node*/hugepages/hugepages-2048kB/free_hugepages)").await?;
    ensure!(free_pages.trim() == "48 48", "the nodes have {free_pages} free huge pages");
    table.row(&format!("{host}: free huge pages of the host nodes"), free_pages.trim(), "48 48");
    Ok(())
}

/// Waits until the vCPU threads, in order, have the `expected` CPU lists.
async fn await_affinities(stage: &ScenarioContext, host: HostId, guest: &Guest, expected: &str) -> Result<String> {
    let script = "for n in 0 1; do for t in /proc/$p/task/*; do grep -qx vcpu-$n $t/comm && \
                  grep Cpus_allowed_list $t/status | cut -f2; done; done";
    stage
        .wait_until(&format!("the vCPUs of {} run on {expected}", guest.name), TIMEOUT, async || {
            let lists =
                run_for_vmm_process(stage, host, guest, script).await?.split_whitespace().collect::<Vec<_>>().join(" ");
            Ok((lists == expected).then_some(lists))
        })
        .await
}

/// Runs `script` on the host with the pid of the guest's VMM in `$p`.
async fn run_for_vmm_process(stage: &ScenarioContext, host: HostId, guest: &Guest, script: &str) -> Result<String> {
    let id = &guest.id;
    stage
        .sh(host, &format!("for p in $(pidof vmm); do if grep -q {id} /proc/$p/cmdline; then {script}; fi; done; true"))
        .await
}
