//! Steps of `lab show agent`: accounts, trim, the memory dump and the serial log. Each request goes through a host that
//! does not run the guest, and is judged by its effect.

use anyhow::{Result, ensure};

use super::agent::wait_for_agent;
use super::guest::{COMMAND_LINE, GUEST_BOOT_TIMEOUT, Guest};
use super::stage::ScenarioContext;
use crate::state::HostId;

const PASSWORD: &str = "zq7:암호 Xv9";
const SSH_KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl9g";
const KEY_FILE: &str = "/root/.ssh/authorized_keys";
const DISK_PATH: &str = "/var/lib/quorate/images/trim.raw";
const DUMP_PATH: &str = "/var/lib/quorate/guest.core";

pub(crate) async fn check_accounts(stage: &ScenarioContext, via: HostId, guest: &Guest) -> Result<()> {
    stage.log_step("set a password, and add and remove an SSH key");
    let name = guest.name.as_str();
    // Debian's busybox has no chpasswd, so a script records what the agent passes to it.
    let setup = r"mkdir -p /root; echo root:x:0:0::/root:/bin/sh >/etc/passwd; rm -f /bin/chpasswd
        printf '#!/bin/sh\ncat >/run/chpasswd\n' >/bin/chpasswd; chmod +x /bin/chpasswd";
    guest.sh(stage, via, setup).await?;
    stage.sh(via, &format!("echo '{PASSWORD}' | quorate guest set-password {name} root --password-file -")).await?;
    let received = guest.sh(stage, via, "cat /run/chpasswd").await?;
    ensure!(received.trim() == format!("root:{PASSWORD}"), "chpasswd received {received:?}");

    let list_keys = ["guest", "list-ssh-keys", name, "root"];
    ensure!(stage.quorate(via, &list_keys).await?.trim().is_empty(), "a user without a key file has keys");
    // With a byte order mark and CRLF, as Notepad saves it.
    stage.sh(via, &format!(r"printf '\357\273\277{SSH_KEY} ann\r\n' >/tmp/key.pub")).await?;
    stage.quorate(via, &["guest", "add-ssh-keys", name, "root", "/tmp/key.pub"]).await?;
    let read_keys = format!("cat {KEY_FILE}");
    for keys in [guest.sh(stage, via, &read_keys).await?, stage.quorate(via, &list_keys).await?] {
        ensure!(keys.trim() == format!("{SSH_KEY} ann"), "wrong keys after adding one: {keys:?}");
    }
    guest.sh(stage, via, &format!(r"printf '\nno-pty {SSH_KEY} copy\r\n# kept\n' >>{KEY_FILE}")).await?;
    let remove_key = ["guest", "remove-ssh-keys", name, "root", SSH_KEY];
    stage.quorate(via, &remove_key).await?;
    let keys = guest.sh(stage, via, &read_keys).await?;
    ensure!(keys.trim() == "# kept", "wrong keys after the removal: {keys:?}");
    ensure!(stage.try_quorate(via, &remove_key).await?.code != 0, "removing an absent key succeeded");
    Ok(())
}

pub(crate) async fn check_memory_dump(stage: &ScenarioContext, via: HostId, guest: &Guest) -> Result<()> {
    stage.log_step("a memory dump contains a file of the guest's RAM disk");
    let marker = guest.sh(stage, via, "tee /run/marker </proc/sys/kernel/random/uuid").await?;
    let script = format!(
        r"quorate vm dump {} {DUMP_PATH} >&2; stat -c %a {DUMP_PATH}; head -c 4 {DUMP_PATH} | tail -c 3; echo
        tr -cd 'a-f0-9\n-' <{DUMP_PATH} | grep -F -m 1 -c {}; [ $(stat -c %s {DUMP_PATH}) -gt $((191 << 20)) ]; rm {DUMP_PATH}",
        guest.name,
        marker.trim()
    );
    let output = stage.run_with_timeout(via, &["/bin/sh", "-ec", &script], GUEST_BOOT_TIMEOUT.as_secs()).await?;
    ensure!(
        output.code == 0 && output.stdout.trim() == "600\nELF\n1",
        "invalid dump: {}{}",
        output.stdout,
        output.stderr
    );
    wait_for_agent(stage, via, guest, "up").await?;
    ensure!(guest.sh(stage, via, "cat /run/marker").await? == marker, "the guest did not continue after the dump");
    Ok(())
}

async fn print_marker(stage: &ScenarioContext, via: HostId, guest: &Guest, marker: &str) -> Result<()> {
    wait_for_agent(stage, via, guest, "up").await?;
    guest.sh(stage, via, &format!(r"printf '\nmarker \033[31m{marker}\n' >/dev/console")).await?;
    let is_logged = async || Ok(logged_markers(stage, via, guest).await?.contains(marker).then_some(()));
    stage.wait_until("the serial log has the marker", GUEST_BOOT_TIMEOUT, is_logged).await
}

async fn logged_markers(stage: &ScenarioContext, via: HostId, guest: &Guest) -> Result<String> {
    let log = stage.try_quorate_quietly(via, &["vm", "serial-log", &guest.name]).await?.stdout;
    Ok(log.lines().filter_map(|line| line.strip_prefix("marker ")).collect::<Vec<_>>().join(" "))
}

pub(crate) async fn print_across_migration(
    stage: &ScenarioContext,
    via: HostId,
    to: HostId,
    guest: &Guest,
) -> Result<()> {
    stage.log_step("write to the serial console before and after a migration");
    print_marker(stage, via, guest, "started").await?;
    let migrate = ["/usr/bin/quorate", "vm", "migrate", &guest.name, "--to", &to.to_string(), "--wait", "--timeout=5m"];
    let output = stage.run_with_timeout(via, &migrate, GUEST_BOOT_TIMEOUT.as_secs()).await?;
    ensure!(output.code == 0, "the migration failed: {}", output.stderr);
    print_marker(stage, via, guest, "migrated").await
}

pub(crate) async fn restart_and_trim(
    stage: &ScenarioContext,
    via: HostId,
    runner: HostId,
    guest: &Guest,
) -> Result<()> {
    stage.log_step("a trim frees the space of a deleted file on the host");
    stage.sh(runner, &format!("mkdir -p $(dirname {DISK_PATH}); truncate -s 32M {DISK_PATH}")).await?;
    let (disk, command_line) = (format!("id=data,path={DISK_PATH}"), format!("{COMMAND_LINE} disk=none"));
    stage.quorate(via, &["vm", "set", &guest.name, "--disk", &disk, "--cmdline", &command_line]).await?;
    guest.start(stage, via, runner).await?;
    print_marker(stage, via, guest, "restarted").await?;
    let fill_script = "set -e; mke2fs -b 4096 /dev/vda; mkdir -p /mnt; mount -t ext4 /dev/vda /mnt
        dd if=/dev/urandom of=/mnt/file bs=1M count=8; sync; rm /mnt/file; sync";
    guest.sh(stage, via, fill_script).await?;
    let disk_usage_command = format!("du -k {DISK_PATH} | cut -f 1");
    let before_kib: u64 = stage.sh(runner, &disk_usage_command).await?.trim().parse()?;
    let trimmed = stage.quorate(via, &["guest", "trim", &guest.name]).await?;
    let after_kib: u64 = stage.sh(runner, &disk_usage_command).await?.trim().parse()?;
    ensure!(after_kib + 6 * 1024 <= before_kib, "the disk went from {before_kib} to {after_kib} KiB: {trimmed}");
    Ok(())
}

pub(crate) async fn check_serial_log_and_history(
    stage: &ScenarioContext,
    via: HostId,
    runner: HostId,
    guest: &Guest,
) -> Result<()> {
    stage.log_step("the serial log survives a crash of the VMM, and is deleted with the VM");
    stage.sh(runner, "kill -9 $(pidof vmm)").await?;
    guest.wait_for_status(stage, via, "Down", GUEST_BOOT_TIMEOUT).await?;
    let markers = logged_markers(stage, via, guest).await?;
    ensure!(markers == "started migrated restarted", "wrong markers in the serial log: {markers:?}");
    let list_logs = format!("ls -d /var/lib/quorate/serial/{0} /run/quorate/vm/{0}/vmm/console.log; true", guest.id);
    ensure!(stage.sh(runner, &list_logs).await?.lines().count() == 2, "{runner} has not stored the serial log");
    stage.quorate(via, &["vm", "delete", &guest.name]).await?;
    for host in stage.hosts() {
        let is_deleted = async || Ok(stage.sh(host, &list_logs).await?.trim().is_empty().then_some(()));
        stage.wait_until("the serial log is deleted", GUEST_BOOT_TIMEOUT, is_deleted).await?;
        ensure!(!stage.sh(host, "cat /var/log/hostd.log").await?.contains(PASSWORD), "{host} logged the password");
    }
    let events = stage.sh(via, "quorate events --from oldest -o json").await?;
    for operation in ["set_password", "add_ssh_keys", "remove_ssh_keys", "trim", "memory_dump"] {
        ensure!(events.contains(&format!("\"{operation}\"")), "the history lacks {operation}");
    }
    ensure!(!events.contains(PASSWORD), "an event contains the password");
    Ok(())
}
