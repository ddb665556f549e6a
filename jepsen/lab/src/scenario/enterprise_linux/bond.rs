//! Moves a host's address to a bond under NetworkManager. The kernel and `nmcli` judge the results.

use anyhow::{Context, Result, ensure};

use super::{ADMIN_HOST, VICTIM_HOST, WAIT_TIMEOUT, in_maintenance, shell, try_shell};
use crate::scenario::stage::ScenarioContext;

/// Omits the interfaces of guest networks.
const NETWORK_STATE_SCRIPT: &str =
    "set -e; ls /sys/class/net | grep -e ^en -e ^bond0; ip -4 -brief address show to 10.77.0.0/24
    ip route show default | cut -d' ' -f1-5; find /etc/NetworkManager -type f -exec md5sum {} + | sort";

pub(crate) async fn run(stage: &ScenarioContext) -> Result<()> {
    in_maintenance(stage, VICTIM_HOST, change_network(stage)).await
}

async fn change_network(stage: &ScenarioContext) -> Result<()> {
    let name = VICTIM_HOST.to_string();
    let is_not_spm = async || Ok((!stage.sh(ADMIN_HOST, "quorate storage spm").await?.contains(&name)).then_some(()));
    stage.wait_until(&format!("{name} is not the SPM"), WAIT_TIMEOUT, is_not_spm).await?;
    let nics = stage.sh(VICTIM_HOST, "cd /sys/class/net && echo en*").await?;
    let (first_nic, second_nic) =
        nics.trim().split_once(' ').with_context(|| format!("{name} has only the NIC {nics}"))?;
    let set_command = format!("quorate host network set {name} --interface bond0,bond={first_nic}+{second_nic}");
    let address = format!("address={}/24,gateway=10.77.0.254", VICTIM_HOST.address());

    stage.log_step("a bond on the wrong VLAN cuts the host off, and is rolled back");
    let before = shell(stage, VICTIM_HOST, NETWORK_STATE_SCRIPT).await?;
    let trial =
        try_shell(stage, ADMIN_HOST, &format!("{set_command} --interface bond0.20,{address} --timeout 2m")).await?;
    ensure!(
        trial.code == 1 && trial.stdout.contains("no host responds") && !trial.stdout.contains("incomplete"),
        "the trial on the wrong VLAN did not report a complete rollback for that cause"
    );
    wait_until_reachable(stage).await?;
    ensure!(
        shell(stage, VICTIM_HOST, NETWORK_STATE_SCRIPT).await? == before,
        "the rollback did not restore the network"
    );

    stage.log_step("the correct bond is kept");
    shell(stage, ADMIN_HOST, &format!("{set_command},{address} --timeout 5m")).await?;
    let show = "nmcli --terse --fields DEVICE,STATE device; cat /proc/net/bonding/bond0; ip -4 address show bond0";
    let bond_state = shell(stage, VICTIM_HOST, show).await?;
    let members = [first_nic, second_nic].map(|nic| format!("Slave Interface: {nic}"));
    for text in ["bond0:connected\n".to_owned(), format!("inet {}/24", VICTIM_HOST.address())].iter().chain(&members) {
        ensure!(bond_state.contains(text), "the state of bond0 lacks {text:?}");
    }
    wait_until_reachable(stage).await
}

/// Opens a new connection, which firewalld must admit on the current interface.
async fn wait_until_reachable(stage: &ScenarioContext) -> Result<()> {
    let connect = format!("timeout 30 bash -c ': </dev/tcp/{}/{}'", VICTIM_HOST.address(), hostd_api::PORT);
    let responds = async || {
        stage.sh(ADMIN_HOST, &connect).await?;
        stage.quorate_json(VICTIM_HOST, &["host", "list"]).await.map(Some)
    };
    stage.wait_until(&format!("{VICTIM_HOST} is reachable"), WAIT_TIMEOUT, responds).await.map(drop)
}
