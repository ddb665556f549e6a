//! An unattended installation by PXE. The firmware gets its boot file from Quorate's DHCP and a guest's TFTP server,
//! and loads the installer `jepsen/lab/guest/install` from that guest by HTTP.

use anyhow::{Result, ensure};

use super::quorate;
use crate::scenario::guest::{COMMAND_LINE, GUEST_BOOT_TIMEOUT};
use crate::scenario::migrate::field_value;
use crate::scenario::network::NetworkGuest;
use crate::scenario::stage::{ScenarioContext, without_control_sequences};
use crate::scenario::table::ResultTable;
use crate::state::HostId;

const HOST: HostId = HostId(3);
const VM: &str = "bare1";
const DISK: &str = "/var/lib/quorate/images/bare1.raw";
/// The installed system can have this name only from the answer file.
const HOSTNAME: &str = "from-answer-file";

pub(crate) struct Installation {
    started_ns: u64,
}

pub(crate) async fn start(stage: &ScenarioContext, server: &NetworkGuest) -> Result<Installation> {
    stage.log_step("a VM with an empty disk boots from the network");
    let url = format!("http://{}", server.ip);
    let boot_script =
        format!("#!ipxe\nkernel {url}/vmlinuz {COMMAND_LINE} answers={url}/answers\ninitrd {url}/installer\nboot");
    let answers = format!("disk=/dev/vda\nmirror={url}\nhostname={HOSTNAME}");
    let serve = format!(
        "mkdir /tftp && echo '{boot_script}' >/tftp/install.ipxe && echo '{answers}' >/srv/answers \
         && chmod -R a+rX /tftp && in.tftpd --listen --ipv4 --address :69 --secure /tftp </dev/null >/dev/null 2>&1"
    );
    server.sh(stage, &serve).await?;
    quorate(stage, &format!("network dhcp set default --boot-server {} --boot-file install.ipxe", server.ip)).await?;
    stage.sh(HOST, &format!("mkdir -p $(dirname {DISK}) && truncate -s 128M {DISK}")).await?;
    quorate(stage, &format!("vm create {VM} --firmware bios --memory 256MiB --disk id=root,path={DISK}")).await?;
    let started_ns = stage.now_ns();
    quorate(stage, &format!("vm start {VM} --host {HOST} --no-wait")).await?;
    Ok(Installation { started_ns })
}

impl Installation {
    pub(crate) async fn check(self, stage: &ScenarioContext, table: &mut ResultTable) -> Result<()> {
        stage.log_step("the installer writes the disk, and the VM boots from it");
        let mut last_line = String::new();
        let mut since_ns = self.started_ns;
        for text in [
            "/install.ipxe",
            "quorate-installer writes to the empty disk",
            "quorate-installer finished",
            "quorate-guest installed",
        ] {
            let console_line = stage.wait_for_console(HOST, text, since_ns, GUEST_BOOT_TIMEOUT).await?;
            (last_line, since_ns) = (without_control_sequences(&console_line.line), console_line.t_ns);
            println!("  {VM} after {:.0} s | {}", (since_ns - self.started_ns) as f64 / 1e9, last_line.trim());
        }
        for (what, name, expected) in
            [("PXE: installed hostname", "hostname", HOSTNAME), ("  root", "root", "/dev/vda1")]
        {
            let actual = field_value(&last_line, name).unwrap_or_default();
            ensure!(actual == expected, "the installed system has the {name} {actual}, expected {expected}");
            table.row(what, actual, expected);
        }
        quorate(stage, &format!("vm stop {VM} --power-off --wait")).await.map(drop)
    }
}
