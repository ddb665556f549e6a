//! The test guest: a stock Debian kernel that writes a counter to its console and to a shared disk.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::memory::{MAX_OVERHEAD_MIB, overhead_beyond_ram};
use super::stage::{CommandOutput, ConsoleLine, CounterSample, ScenarioContext};
use crate::state::HostId;

pub(crate) const KERNEL: &str = "/usr/share/quorate/images/guest-vmlinuz";
pub(crate) const INITRD: &str = "/usr/share/quorate/images/guest-initrd.gz";
/// The same initrd with the QEMU guest agent.
pub(crate) const AGENT_INITRD: &str = "/usr/share/quorate/images/guest-agent-initrd.gz";
/// The self-tests and mitigations would take a third of a nested boot.
pub(crate) const COMMAND_LINE: &str = "console=ttyS0 quiet mitigations=off cryptomgr.notests";
/// A boot from disk takes two minutes on two idle cores, and over five beside a compiler.
pub(crate) const GUEST_BOOT_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_CONSOLE_ATTEMPTS: u32 = 4;

/// Time for the VMM to release its boot-only memory, which it does after hostd's first metrics request.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const MEASURE_INTERVAL: Duration = Duration::from_secs(3);

/// A defined guest.
pub(crate) struct Guest {
    pub name: String,
    /// Its id, which is also the name of its directory on its host.
    pub id: String,
}

/// Guest configuration, apart from the shared images.
pub(crate) struct GuestSpec<'a> {
    pub vcpus: u32,
    /// `shared1` to `shared4`: small disks that all hosts see. The guest stamps the first.
    pub disks: &'a [&'a str],
    /// On the network of the hosts, with this address (10.77.0.100 and above are free).
    pub address: Option<&'a str>,
    /// With QEMU's guest agent.
    pub has_agent: bool,
    /// Highly available: its permit is of class `lease`.
    pub is_ha: bool,
}

impl Guest {
    pub(crate) async fn define(
        stage: &ScenarioContext,
        via: HostId,
        name: &str,
        guest_spec: &GuestSpec<'_>,
    ) -> Result<Guest> {
        let vcpus = guest_spec.vcpus.to_string();
        let disk = |export: &&str| format!("id={export},path=/dev/disk/by-id/virtio-{export}");
        let disks: Vec<String> = guest_spec.disks.iter().map(disk).collect();
        let network = guest_spec.address.map(|address| format!(" address={address}/24")).unwrap_or_default();
        // `init_on_free` zeroes freed memory, which makes it cheap to migrate.
        let command_line = format!("{COMMAND_LINE} init_on_free=1 hostname={name}{network}");
        let initrd = if guest_spec.has_agent { AGENT_INITRD } else { INITRD };
        let mut arguments = vec!["vm", "create", name, "--vcpus", &vcpus, "--memory", "192MiB"];
        arguments.extend(["--kernel", KERNEL, "--initrd", initrd, "--cmdline", &command_line]);
        for disk in &disks {
            arguments.extend(["--disk", disk]);
        }
        if guest_spec.address.is_some() {
            arguments.extend(["--nic", "id=lan,bridge=br0"]);
        }
        if guest_spec.is_ha {
            arguments.push("--ha");
        }
        stage.quorate(via, &arguments).await?;
        Guest::lookup(stage, via, name).await
    }

    /// Looks up an existing VM.
    pub(crate) async fn lookup(stage: &ScenarioContext, via: HostId, name: &str) -> Result<Guest> {
        let vm_view = stage.quorate_json(via, &["vm", "show", name]).await?;
        let id = find_field(&vm_view, "id").and_then(Value::as_str).context("`vm show` has no ID")?;
        Ok(Guest { name: name.to_owned(), id: id.to_owned() })
    }

    /// Starts the guest on a host and returns the console line that marks userland.
    pub(crate) async fn start(&self, stage: &ScenarioContext, via: HostId, host: HostId) -> Result<ConsoleLine> {
        let since_ns = stage.now_ns();
        stage.quorate(via, &["vm", "start", &self.name, "--host", &host.to_string(), "--no-wait"]).await?;
        self.wait_for_boot(stage, host, since_ns).await
    }

    /// Waits until it reaches userland on `host`.
    pub(crate) async fn wait_for_boot(
        &self,
        stage: &ScenarioContext,
        host: HostId,
        since_ns: u64,
    ) -> Result<ConsoleLine> {
        let what = format!("{} reaches userland on {host}", self.name);
        let up = stage
            .wait_until(&what, GUEST_BOOT_TIMEOUT, async || {
                let lines = stage.console_lines(host)?;
                let up = |line: &ConsoleLine| {
                    line.vm == self.id && line.t_ns >= since_ns && line.line.contains("quorate-guest up")
                };
                Ok(lines.into_iter().find(up))
            })
            .await?;
        self.measure_vmm_overhead(stage, host).await?;
        Ok(up)
    }

    /// Waits for a counter line at or after `since_ns`, and returns the first. Unlike a query, this costs no host time.
    pub(crate) async fn wait_for_counter(
        &self,
        stage: &ScenarioContext,
        host: HostId,
        since_ns: u64,
    ) -> Result<CounterSample> {
        let first_counter = async || Ok(stage.counter_samples(host, &self.id, since_ns)?.into_iter().next());
        stage.wait_until(&format!("{} counts on {host}", self.name), GUEST_BOOT_TIMEOUT, first_counter).await
    }

    /// Returns the VMM's memory overhead in MiB, after it has released its boot-only memory. Runs for all remaining
    /// guests at the end of a scenario; call it explicitly before stopping a guest that did more than boot.
    pub(crate) async fn measure_vmm_overhead(&self, stage: &ScenarioContext, host: HostId) -> Result<f64> {
        let smaps_command =
            format!("for p in $(pidof vmm); do grep -q {} /proc/$p/cmdline && cat /proc/$p/smaps; done; true", self.id);
        let vm_view = self.show(stage, host).await?;
        let ram_mib = find_field(&vm_view, "spec")
            .and_then(|spec| spec["memory_mib"].as_u64())
            .context("`vm show` has no memory size")?;
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let smaps = stage.sh(host, &smaps_command).await?;
            let overhead_mib = overhead_beyond_ram(&smaps, ram_mib)?.pss_mib();
            if overhead_mib <= MAX_OVERHEAD_MIB || Instant::now() > deadline {
                // The hosts are gone when someone looks for the cause of an excess.
                let smaps_path = stage.dir.logs().join(format!("{}.smaps", self.name));
                std::fs::write(&smaps_path, smaps).with_context(|| format!("write {}", smaps_path.display()))?;
                stage.record_vmm_overhead(overhead_mib);
                return Ok(overhead_mib);
            }
            // Each measurement costs the host about 0.3 s.
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    pub(crate) async fn show(&self, stage: &ScenarioContext, via: HostId) -> Result<Value> {
        stage.quorate_json(via, &["vm", "show", &self.name]).await
    }

    pub(crate) async fn status(&self, stage: &ScenarioContext, via: HostId) -> Result<String> {
        let vm_view = self.show(stage, via).await?;
        Ok(find_field(&vm_view, "status").and_then(Value::as_str).unwrap_or_default().to_owned())
    }

    /// The epoch of its current permit.
    pub(crate) async fn epoch(&self, stage: &ScenarioContext, via: HostId) -> Result<u64> {
        let vm_view = self.show(stage, via).await?;
        let epoch = find_field(&vm_view, "epoch").and_then(Value::as_u64);
        epoch.with_context(|| format!("{} has no permit", self.name))
    }

    /// Where it runs.
    pub(crate) async fn current_host(&self, stage: &ScenarioContext, via: HostId) -> Result<HostId> {
        let vm_view = self.show(stage, via).await?;
        let name = find_field(&vm_view, "host_name").and_then(Value::as_str).context("the guest has no host")?;
        name.parse().map_err(anyhow::Error::msg)
    }

    pub(crate) async fn wait_for_status(
        &self,
        stage: &ScenarioContext,
        via: HostId,
        status: &str,
        timeout: Duration,
    ) -> Result<()> {
        let what = format!("{} is {status}", self.name);
        stage.wait_until(&what, timeout, async || Ok((self.status(stage, via).await? == status).then_some(()))).await
    }

    /// Types lines on the console from any `host` and returns their output, or the partial output after 75 s. A session
    /// replays earlier output, so markers delimit the result.
    pub(crate) async fn run_on_console(&self, stage: &ScenarioContext, host: HostId, lines: &[&str]) -> Result<String> {
        let marker = format!("output-{}", stage.now_ns());
        ensure!(!lines.iter().any(|line| line.contains('\'')), "a line with a quote cannot be typed: {lines:?}");
        let typed: String = lines.iter().map(|line| format!(" '{line}'")).collect();
        // EOF on stdin does not end the session, so kill it once the end marker appears.
        let script = format!(
            "rm -f /tmp/console-output; (sleep 1; printf '%s\\n' 'sh echo {marker} begins'{typed} 'sh echo {marker} ends') \
             | timeout 80 quorate vm console {} >/tmp/console-output 2>&1 & \
             for i in $(seq 75); do grep -qE '^({marker} ends|quorate: )' /tmp/console-output && break; sleep 1; done; \
             kill $!; wait; head -n 1 /tmp/console-output | grep '^quorate: ' && exit 1; \
             sed -n '/^{marker} begins/,/^{marker} ends/p' /tmp/console-output | grep -v '^{marker} '; true",
            self.name
        );
        // A starved host can miss the timeout of a connection from its peer. Nothing was typed then.
        for _ in 1..MAX_CONSOLE_ATTEMPTS {
            let output = stage.run(host, &["/bin/sh", "-c", &script]).await?;
            if output.code == 0 {
                return Ok(output.stdout);
            }
            print!("  {}", output.stdout);
        }
        stage.sh(host, &script).await
    }

    /// Runs a shell script in the guest through its agent, and returns its stdout. The script must succeed.
    pub(crate) async fn sh(&self, stage: &ScenarioContext, via: HostId, script: &str) -> Result<String> {
        let exec = ["guest", "exec", &self.name, "--timeout", "2m", "--", "/bin/sh", "-c", script];
        let CommandOutput { code, stdout, stderr } = stage.try_quorate_quietly(via, &exec).await?;
        ensure!(code == 0, "{script:?} in {} exited with {code}: {stdout}{stderr}", self.name);
        Ok(stdout)
    }

    pub(crate) async fn stop(&self, stage: &ScenarioContext, via: HostId) -> Result<()> {
        stage.quorate(via, &["vm", "stop", &self.name, "--wait", "--timeout=3m"]).await.map(drop)
    }
}

/// A field of an object that may be wrapped in a read's envelope.
pub(crate) fn find_field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    value.get(name).or_else(|| value.as_object()?.values().find_map(|inner| inner.get(name)))
}
