//! The network `default` on hosts that run firewalld, for `lab show enterprise-linux`.

use anyhow::Result;

use super::{check_connect, check_dhcp_lease, check_isolation, check_names_and_encryption, start_guest};
use crate::scenario::guest::{AGENT_INITRD, KERNEL};
use crate::scenario::stage::ScenarioContext;
use crate::scenario::table::ResultTable;
use crate::state::{EL_HOSTS, HostId};

/// On an emulated host the reload can outlast the 25 s timeout of D-Bus. The next call is served after its end.
const RELOAD_COMMAND: &str =
    "firewall-cmd --reload 2>&1 | grep -E '^success|Did not receive a reply' && firewall-cmd --state";

pub(crate) async fn run(stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
    let web1 = start_guest(stage, "web1", HostId(1), KERNEL, AGENT_INITRD).await?;
    let web2 = start_guest(stage, "web2", HostId(2), KERNEL, AGENT_INITRD).await?;
    for is_reloaded in [false, true] {
        if is_reloaded {
            stage.log_step("reload firewalld, which discards its runtime configuration");
            for host in EL_HOSTS {
                stage.sh(host, RELOAD_COMMAND).await?;
            }
            // SIGUSR2 releases the lease, and SIGUSR1 requests a new one.
            web1.sh(stage, "rm /run/lease && killall -USR2 udhcpc").await?;
            web1.sh(stage, "until grep -q 'released state' /run/udhcpc.log; do sleep 1; done; killall -USR1 udhcpc")
                .await?;
            table.row("after a reload of firewalld:", "", "");
        }
        for guest in [&web1, &web2] {
            check_dhcp_lease(stage, guest, table).await?;
        }
        check_names_and_encryption(stage, &web1, &web2, table).await?;
        check_isolation(stage, &web1, EL_HOSTS, table).await?;
        check_connect(stage, &web2, table).await?;
    }
    Ok(())
}
