//! Hosts on one bridge, each with its own network, mount and PID namespaces, and with a power switch.

use std::fs;
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use hostd_client::client::{Client, Options};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::network::{enter_namespace, run_command};
use crate::quorate::{TESTSITE, run, testsite};

/// The data directory is mounted here, because the unprivileged VMMs may have no access to its parents.
pub(super) const SITE_DIR: &str = "/run/site";
/// The LAN is 198.18.0.0/16, from the range for benchmarks (RFC 2544).
const LAN: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
const CONCURRENT_JOINS: usize = 4;
/// The first hosts to join include the Raft members. The others run at a lower priority, because a real leader does not
/// wait for a CPU while a hundred other hosts boot.
const PRIORITY_HOSTS: usize = 1 + 2 * CONCURRENT_JOINS;
const WATCHDOG_STATUS: &[u8] = b"{\"armed\":{\"device\":\"/dev/none\",\"timeout_ms\":10000}}\n";

/// PID 1 of a host, which runs the services as the package's units do. It exits when its standard input is closed, also
/// if the benchmark is killed, and the kernel then kills all processes of the host. A release build of hostd would
/// change the machine's KSM settings if they were not hidden.
const INIT_SCRIPT: &str = r#"
[ ! -d /sys/kernel/mm/ksm ] || mount -t tmpfs none /sys/kernel/mm/ksm
"$0" run "$1" 1 &
while :; do nice -n 10 "$QUORATE_PROGRAMS/dwhd" >>"$1/dwhd.log" 2>&1 || true; sleep 5; done &
cat >/dev/null
exit
"#;

/// Leaves the machine's network and `/run`. Must run before any thread starts.
pub(super) fn isolate(dir: &Path) -> anyhow::Result<()> {
    enter_namespace()?;
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
    run_command("mount --make-rprivate /")?;
    run_command("mount -t tmpfs -o mode=755 tmpfs /run")?;
    let mut bind = Command::new("mount");
    bind.args(["--bind", "-o", "X-mount.mkdir"]).arg(dir).arg(SITE_DIR);
    run(bind)?;
    run_command("ip link add lan address 02:00:00:00:00:99 up type bridge")
}

pub(super) struct Host {
    pub name: String,
    pub home: PathBuf,
    pub client: Client,
    address: Ipv4Addr,
    run_dir: PathBuf,
    running: Option<RunningHost>,
}

/// What exists only while a host has power.
struct RunningHost {
    /// The parent of the host's PID 1.
    unshare: Child,
    watchdog: JoinHandle<()>,
}

impl Host {
    /// A process in the host's network namespace, whose children are in its PID namespace. `None` without power.
    pub(crate) fn outer_pid(&self) -> Option<u32> {
        self.running.as_ref().map(|boot| boot.unshare.id())
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.home.join("data")
    }

    fn socket(&self) -> PathBuf {
        self.run_dir.join("hostd.sock")
    }

    fn connect_to_lan(&self) -> anyhow::Result<()> {
        let (name, address) = (&self.name, self.address);
        let [.., high, low] = address.octets();
        // The MAC address survives a reboot, as the neighbor entries of the other hosts do.
        let peer = format!("eth0 address 02:00:00:01:{high:02x}:{low:02x} netns {name}");
        ip_batch(&[], &format!("netns add {name}\nlink add {name} up master lan type veth peer {peer}"))?;
        ip_batch(&["-n", name], &format!("link set lo up\nlink set eth0 up\naddress add {address}/16 dev eth0"))
    }
}

pub(super) struct Hosts {
    pub all: Vec<Host>,
    binaries: PathBuf,
}

impl Hosts {
    /// Creates a site without a network, in an emptied directory.
    pub(crate) fn create_site(count: usize, binaries: &Path) -> anyhow::Result<Hosts> {
        let site = Path::new(SITE_DIR).join(count.to_string());
        if site.exists() {
            fs::remove_dir_all(&site)?;
        }
        let mut hosts = Hosts { all: Vec::new(), binaries: binaries.to_owned() };
        for number in 1..=count {
            let name = format!("h{number}");
            let (home, run_dir) = (site.join(&name), Path::new("/run").join(&name));
            let address = Ipv4Addr::from_bits(LAN.to_bits() + u32::try_from(number)?);
            let settings = format!("run_dir = {run_dir:?}\nallowed_paths = ['{SITE_DIR}/images']\ntrust_clock = true");
            hosts.testsite("configure", &home, &[format!("{address}:7443"), settings])?;
            let client = Client::new(&Options::Socket(run_dir.join("hostd.sock")))?;
            hosts.all.push(Host { name, home, client, address, run_dir, running: None });
        }
        hosts.power_on(&Vec::from_iter(0..count))?;
        let first_home = &hosts.all[0].home;
        hosts.testsite("init", first_home, &["--no-network".to_owned()])?;
        let join = |host: &Host| hosts.testsite("join", &host.home, &[first_home.display().to_string()]);
        let mut progress = super::Progress::new("hosts have joined", count);
        for (index, group) in hosts.all[1..].chunks(CONCURRENT_JOINS).enumerate() {
            progress.report(1 + index * CONCURRENT_JOINS);
            std::thread::scope(|scope| {
                let joins: Vec<_> = group.iter().map(|host| scope.spawn(|| join(host))).collect();
                joins.into_iter().try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            })?;
        }
        Ok(hosts)
    }

    fn testsite(&self, subcommand: &str, home: &Path, arguments: &[String]) -> anyhow::Result<()> {
        let mut command = testsite(subcommand, home, arguments)?;
        command.env("QUORATE_PROGRAMS", &self.binaries);
        run(command)
    }

    /// Runs a `quorate` command on the first host.
    pub(crate) fn run_cli(&self, arguments: &str) -> anyhow::Result<()> {
        let mut command = Command::new(self.binaries.join("quorate"));
        command.env_clear().arg("--socket").arg(self.all[0].socket()).args(arguments.split_whitespace());
        run(command).with_context(|| format!("`quorate {arguments}` failed"))
    }

    pub(crate) fn powered(&self) -> impl Iterator<Item = &Host> {
        self.all.iter().filter(|host| host.running.is_some())
    }

    pub(crate) fn client(&self) -> anyhow::Result<&Client> {
        Ok(&self.powered().next().context("no host has power")?.client)
    }

    /// Boots hosts with a new boot id and an empty run directory, and waits until their APIs respond.
    pub(crate) fn power_on(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        indexes.iter().try_for_each(|index| self.all[*index].connect_to_lan())?;
        for index in indexes {
            let host = &mut self.all[*index];
            fs::create_dir_all(&host.run_dir)?;
            fs::create_dir_all(host.data_dir())?;
            fs::write(host.home.join("boot_id"), format!("{}\n", Uuid::new_v4()))?;
            let watchdog = mock_watchdog(&host.run_dir.join("watchdog.sock"))?;
            // The new /sys of `ip netns exec` has no cgroups, which the hosts would share.
            let unshare = Command::new("nice")
                .args(["-n", if *index < PRIORITY_HOSTS { "0" } else { "10" }, "ip"])
                .args(["netns", "exec", &host.name, "unshare", "--pid", "--fork", "--kill-child", "--mount-proc"])
                .args(["sh", "-ec", INIT_SCRIPT, TESTSITE])
                .arg(&host.home)
                .env_clear()
                .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
                .env("QUORATE_PROGRAMS", &self.binaries)
                .env("QUORATE_TEST_TIME_SCALE", "1")
                .env("QUORATE_SOCKET", host.socket())
                .env("QUORATE_DATABASE", format!("sqlite:{}/dwh.db", host.data_dir().display()))
                // With a database other than its default, dwhd would record on every host.
                .env("QUORATE_RECORD", "elected")
                .stdin(Stdio::piped())
                .spawn()
                .with_context(|| format!("boot host {}", host.name))?;
            host.running = Some(RunningHost { unshare, watchdog });
        }
        let mut progress = super::Progress::new("hosts have booted", indexes.len());
        for (booted, index) in indexes.iter().enumerate() {
            progress.report(booted);
            let host = &self.all[*index];
            self.testsite("wait", &host.home, &Vec::from_iter(host.outer_pid().map(|pid| pid.to_string())))?;
        }
        Ok(())
    }

    /// Kills all processes of the hosts. Their unsynced writes survive in the machine's page cache.
    pub(crate) fn power_off(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        let hosts = || indexes.iter().map(|index| &self.all[*index]).filter(|host| host.running.is_some());
        let names: Vec<String> = hosts().map(|host| host.name.clone()).collect();
        let batch = |line: fn(&String) -> String| ip_batch(&[], &names.iter().map(line).collect::<String>());
        // A host without power sends neither a TCP reset nor an ICMP error.
        batch(|name| format!("link set {name} down\n"))?;
        let mut boots = Vec::new();
        for index in indexes {
            let host = &mut self.all[*index];
            let Some(mut boot) = host.running.take() else { continue };
            drop(boot.unshare.stdin.take());
            boots.push((boot, host.run_dir.clone()));
        }
        for (mut boot, run_dir) in boots {
            boot.unshare.wait()?;
            boot.watchdog.abort();
            fs::remove_dir_all(&run_dir).with_context(|| format!("delete {}", run_dir.display()))?;
        }
        batch(|name| format!("link delete {name}\nnetns delete {name}\n"))
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if let Err(error) = self.power_off(&Vec::from_iter(0..self.all.len())) {
            eprintln!("cannot power off the hosts: {error:#}");
        }
    }
}

/// Reports an armed device. These hosts lose power as a whole, so a real watchdog would have nothing to do.
fn mock_watchdog(socket: &Path) -> anyhow::Result<JoinHandle<()>> {
    let listener = UnixListener::bind(socket).with_context(|| format!("listen on {}", socket.display()))?;
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    Ok(tokio::spawn(async move {
        // hostd considers the watchdog armed only while the connection is open.
        let mut connections = Vec::new();
        while let Ok((mut connection, _)) = listener.accept().await {
            if connection.write_all(WATCHDOG_STATUS).await.is_ok() {
                connections.push(connection);
            }
        }
    }))
}

fn ip_batch(options: &[&str], commands: &str) -> anyhow::Result<()> {
    let mut ip = Command::new("ip").args(options).args(["-batch", "-"]).stdin(Stdio::piped()).spawn()?;
    writeln!(ip.stdin.take().context("ip has no standard input")?, "{commands}")?;
    ensure!(ip.wait()?.success(), "ip failed to run: {commands}");
    Ok(())
}
