//! `lab show wireguard-throughput`: TCP between two taps on an encrypted overlay, beside VXLAN in WireGuard that is
//! configured by hand between the same hosts (docs/development/measurements.md).
//!
//! A nested guest would take most of the CPU time and hide any difference. The guests are therefore paused, and `tc`
//! connects each tap to a network namespace with iperf3. A port of the manual bridge is connected in the same way.

use anyhow::{Context, Result};
use serde_json::Value;

use super::vlan::IP;
use super::{MTU, TIMEOUT, install_tools};
use crate::scenario::guest::{INITRD, KERNEL};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const CLIENT: HostId = HostId(1);
const SERVER: HostId = HostId(2);
const MANUAL_PORT: u16 = 51820;
/// The inner Ethernet header, and the VXLAN, UDP and IPv4 headers.
const VXLAN_OVERHEAD_BYTES: usize = 50;
const TARGET_RATIO: f64 = 0.95;

/// iperf3 runs in the namespace `guest-NAME` of each host.
struct NetworkVariant {
    name: &'static str,
    server_ip: String,
}

pub(crate) async fn run(stage: &mut ScenarioContext, rounds: u32) -> Result<()> {
    stage.enable_network().await?;
    stage.form_ready_cluster().await?;
    install_tools(stage).await?;
    stage.log_step("connect namespaces to the taps of two paused guests, and to a manual VXLAN in WireGuard");
    let setup_script =
        "mkdir -p /run/netns; cd /lib/modules; while read -r file; do insmod $file; done <redirect-load-order
                (umask 77; wg genkey >/run/manual.key); wg pubkey </run/manual.key";
    let (client_key, server_key) = (stage.sh(CLIENT, setup_script).await?, stage.sh(SERVER, setup_script).await?);
    attach_to_overlay(stage, CLIENT).await?;
    let quorate = NetworkVariant { name: "quorate", server_ip: attach_to_overlay(stage, SERVER).await? };
    attach_to_manual(stage, CLIENT, SERVER, server_key.trim()).await?;
    let manual =
        NetworkVariant { name: "manual", server_ip: attach_to_manual(stage, SERVER, CLIENT, client_key.trim()).await? };
    for variant in [&quorate, &manual] {
        stage.sh(SERVER, &format!("{IP} netns exec guest-{} iperf3 --server --daemon", variant.name)).await?;
        // The first connection also waits for the WireGuard handshake, and fills the emulator's code cache.
        let connects = async || mbit_per_second(stage, variant).await.map(Some);
        stage.wait_until(&format!("iperf3 connects over the {} network", variant.name), TIMEOUT, connects).await?;
    }

    stage.log_step(&format!("{rounds} rounds, in alternating order"));
    let mut results = Vec::new();
    for round in 0..rounds {
        let mut rates = [0.0; 2];
        for index in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            rates[index] = mbit_per_second(stage, [&quorate, &manual][index]).await?;
        }
        println!("  Quorate {:.1} Mbit/s, manual {:.1} Mbit/s: {:.2}", rates[0], rates[1], rates[0] / rates[1]);
        results.push(rates);
    }
    let summary = |value: fn(&[f64; 2]) -> f64| distribution(results.iter().map(value).collect());
    let mut table = ResultTable::default();
    table.row("Quorate, Mbit/s", summary(|rates| rates[0]), "");
    table.row("manual VXLAN in WireGuard, Mbit/s", summary(|rates| rates[1]), "");
    table.row("Quorate / manual", summary(|rates| rates[0] / rates[1]), &format!("goal {TARGET_RATIO}, not checked"));
    table.print();
    Ok(())
}

/// Returns the address of the guest whose place the namespace takes.
async fn attach_to_overlay(stage: &ScenarioContext, host: HostId) -> Result<String> {
    let name = format!("guest{}", host.0);
    stage
        .quorate(CLIENT, &["vm", "create", &name, "--memory", "192MiB", "--kernel", KERNEL, "--initrd", INITRD])
        .await?;
    stage.quorate(CLIENT, &["vm", "start", &name, "--host", &host.to_string(), "--wait"]).await?;
    stage.quorate(CLIENT, &["vm", "pause", &name]).await?;
    let network_view = stage.quorate_json(CLIENT, &["network", "show", "default"]).await?;
    let address = network_view["item"]["addresses"].as_array().into_iter().flatten().find(|it| it["vm_name"] == name);
    let field = |key: &str| {
        address.and_then(|it| it[key].as_str()).with_context(|| format!("`network show` lists no {key} for {name}"))
    };
    let (ip, mac) = (field("ip")?, field("mac")?);
    let tap = format!("q{}", mac.replace(':', ""));
    let script = attach_script("quorate", &tap, mac, ip);
    stage.sh(host, &format!("set -e; ln -s /run/quorate/netns/default.* /run/netns/quorate\n{script}")).await?;
    Ok(ip.to_owned())
}

/// Returns the address of the namespace. The devices have a namespace without any netfilter rule. As with Quorate, only
/// the UDP socket of WireGuard is in that of the host.
async fn attach_to_manual(stage: &ScenarioContext, host: HostId, peer: HostId, peer_key: &str) -> Result<String> {
    let (host_number, peer_number, ip) = (host.0, peer.0, format!("10.9.0.{}", host.0));
    let script = format!(
        "set -e; {IP} netns add manual; {IP} link add wg0 mtu {} type wireguard; {IP} link set wg0 netns manual
         {IP} netns exec manual wg set wg0 listen-port {MANUAL_PORT} private-key /run/manual.key \
             peer {peer_key} endpoint {}:{MANUAL_PORT} allowed-ips 10.8.0.{peer_number}/32
         {IP} -n manual address add 10.8.0.{host_number}/24 dev wg0; {IP} -n manual link set wg0 up
         {IP} -n manual link add br0 up type bridge
         {IP} -n manual link add vxlan0 up mtu {MTU} master br0 type vxlan id 9 dstport 4789 \
             local 10.8.0.{host_number} remote 10.8.0.{peer_number}
         {IP} -n manual link add port up mtu {MTU} master br0 type veth peer name far; {IP} -n manual link set far up
         {}",
        MTU + VXLAN_OVERHEAD_BYTES,
        peer.address(),
        attach_script("manual", "port", &format!("02:00:00:00:00:0{host_number}"), &ip)
    );
    stage.sh(host, &script).await.map(|_| ip)
}

/// Creates the namespace `guest-NAMESPACE`. Its frames enter the bridge in `namespace` as if `port` had received them,
/// and it gets those that the bridge sends to `port`.
fn attach_script(namespace: &str, port: &str, mac: &str, ip: &str) -> String {
    let (guest, tc) = (format!("guest-{namespace}"), format!("/usr/sbin/tc -n {namespace}"));
    format!(
        "{IP} netns add {guest}
         {IP} -n {namespace} link add redirect up mtu {MTU} type veth peer name eth0 mtu {MTU} address {mac} netns {guest}
         {IP} -n {guest} address add {ip}/20 dev eth0; {IP} -n {guest} link set eth0 up
         {tc} qdisc add dev redirect clsact; {tc} qdisc add dev {port} clsact
         {tc} filter add dev redirect ingress matchall action mirred ingress redirect dev {port}
         {tc} filter add dev {port} egress matchall action mirred egress redirect dev redirect"
    )
}

/// The rate that the server receives on one TCP connection.
async fn mbit_per_second(stage: &ScenarioContext, NetworkVariant { name, server_ip }: &NetworkVariant) -> Result<f64> {
    let iperf3 =
        format!("{IP} netns exec guest-{name} iperf3 --client {server_ip} --connect-timeout 10000 --time 2 --json");
    let output = stage.sh(CLIENT, &iperf3).await?;
    let report: Value = serde_json::from_str(&output).context("parse the report of iperf3")?;
    let rate = report["end"]["sum_received"]["bits_per_second"].as_f64();
    Ok(rate.with_context(|| format!("iperf3 reports no rate: {}", report["error"]))? / 1e6)
}

fn distribution(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let quartile = |number: usize| values.get(values.len().saturating_sub(1) * number / 4).copied().unwrap_or(f64::NAN);
    let [minimum, lower, median, upper, maximum] = [0, 1, 2, 3, 4].map(quartile);
    format!("median {median:.2}, quartiles {lower:.2} to {upper:.2}, range {minimum:.2} to {maximum:.2}")
}
