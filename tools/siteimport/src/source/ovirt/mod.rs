//! An oVirt engine as the source. Every request that changes it is in this file, `backup` or `imageio`.

mod backup;
mod connection;
mod imageio;
mod inventory;

use std::time::Duration;

use ovirt::Tree;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;
use uuid::Uuid;

use self::connection::Connection;
pub use self::connection::EngineLogin;
pub(crate) use self::connection::fault_detail;
use super::{Capture, ChangeTracking, Connections, PowerAction, PowerState, Source, SourceDisk, SourceVm};
use crate::inventory::Inventory;
use crate::{Error, Reporter, Result};

const POLL_INTERVALS: std::ops::Range<Duration> = Duration::from_millis(50)..Duration::from_secs(1);
/// The elements of a VM that `apply` must have seen.
const HARDWARE_PATHS: [&str; 6] = ["name", "memory", "cpu/topology", "bios/type", "os/boot", "cluster/id"];

pub struct Engine {
    connection: Connection,
}

impl Engine {
    pub async fn sign_in(login: EngineLogin) -> Result<Engine> {
        Connection::open(login).await.map(|connection| Engine { connection })
    }

    pub async fn sign_out(self) {
        self.connection.sign_out().await;
    }

    /// The [`Source::name`] of the engine at `url`.
    pub fn name_of(url: &str) -> Result<String> {
        connection::origin(url)
    }
}

/// `what` completes "timed out waiting for".
async fn poll<T>(timeout: Duration, operation: &str, mut check: impl AsyncFnMut() -> Result<Option<T>>) -> Result<T> {
    let (start, mut interval) = (Instant::now(), POLL_INTERVALS.start);
    loop {
        if let Some(value) = check().await? {
            return Ok(value);
        }
        if start.elapsed() > timeout {
            return Err(Error::failed(format!("timed out waiting for {operation}; see the engine's events")));
        }
        tokio::time::sleep(interval).await;
        interval = POLL_INTERVALS.end.min(interval * 2);
    }
}

/// Ids become parts of paths and bodies, so only UUIDs are accepted.
fn id_of(object: &Value) -> Result<Uuid> {
    object.id().parse().map_err(|_| Error::failed("the engine has returned an object without a valid id"))
}

/// The [`SourceVm::definition_digest`].
fn definition_digest(vm: &Value, attachments: &[Value], nics: &[Value]) -> String {
    let disks = attachments.iter().map(|it| json!([it.id(), it["interface"], it["read_only"]]));
    let nics = nics.iter().map(|it| json!([it.id(), it["interface"], it.at("mac/address"), it.at("vnic_profile/id")]));
    let mut devices: Vec<_> = disks.chain(nics).map(|it| it.to_string()).collect();
    devices.sort();
    crate::plan::digest(&json!([HARDWARE_PATHS.map(|path| vm.at(path)), devices]).to_string())
}

pub(crate) fn change_tracking(vm: &Value, attachment: &Value, disk: &Value) -> ChangeTracking {
    // The engine makes no backup of it while it runs, and its shutdown discards the changes.
    if vm["stateless"] == "true" {
        return ChangeTracking::Unsupported;
    }
    // A backup covers only the disks that the guest has to itself.
    let is_private_disk =
        attachment["active"] != "false" && attachment["read_only"] != "true" && disk["shareable"] != "true";
    match (disk.text("backup"), disk.text("format")) {
        ("incremental", _) if is_private_disk => ChangeTracking::On,
        ("none", "cow") if is_private_disk => ChangeTracking::Off,
        _ => ChangeTracking::Unsupported,
    }
}

impl Source for Engine {
    type Reader<'a> = imageio::Download<'a>;

    fn name(&self) -> &str {
        &self.connection.origin
    }

    async fn inventory(&self, reporter: &Reporter) -> Result<Inventory> {
        inventory::read(&self.connection, reporter).await
    }

    fn describe_changes(&self, enables_tracking: bool) -> Vec<String> {
        let tracking = enables_tracking.then_some("sync, cutover: turn on incremental backup for its thin disks");
        let common_changes = [
            "sync, cutover: make backups and downloads; each backup leaves a checkpoint",
            "cutover: shut it down (with --power-off, power it off after the timeout)",
            "cutover: turn off its high availability, unplug its NICs and deactivate its disks",
            "rollback: undo that, and start it if it was running",
        ];
        tracking.into_iter().chain(common_changes).map(str::to_owned).collect()
    }

    async fn vm(&self, id: Uuid) -> Result<SourceVm> {
        let paths = ["", "/diskattachments", "/nics"].map(|part| format!("vms/{id}{part}"));
        let (vm, attachments, nics) = futures::try_join!(
            self.connection.get(&paths[0]),
            self.connection.get(&paths[1]),
            self.connection.get(&paths[2])
        )?;
        let mut connections =
            Connections { is_highly_available: vm.text("high_availability/enabled") == "true", ..Default::default() };
        let mut disks = Vec::new();
        for attachment in attachments["disk_attachment"].elements() {
            let id = id_of(attachment)?;
            let disk = self.connection.get(&format!("disks/{id}")).await?;
            connections.disks.extend((attachment["active"] != "false").then_some(id));
            // A direct LUN has no data that the engine could transfer.
            if disk["lun_storage"].is_null() {
                disks.push(SourceDisk {
                    id,
                    name: disk.text("name").to_owned(),
                    tracking: change_tracking(&vm, attachment, &disk),
                });
            }
        }
        for nic in nics["nic"].elements() {
            let id = id_of(nic)?;
            connections.nics.extend((nic["plugged"] != "false").then_some(id));
        }
        // The shutdown applies pending changes, and must not change the definition.
        let next_run = match vm["next_run_configuration_exists"] == "true" {
            true => self.connection.get(&format!("vms/{id}?next_run=true")).await?,
            false => vm.clone(),
        };
        let definition =
            definition_digest(&next_run, attachments["disk_attachment"].elements(), nics["nic"].elements());
        let power = match vm.text("status") {
            "up" => PowerState::Running,
            "down" => PowerState::Down,
            "suspended" | "saving_state" => PowerState::Suspended,
            other => PowerState::Other(other.to_owned()),
        };
        let attachments = attachments["disk_attachment"].elements().iter().map(id_of).collect::<Result<_>>()?;
        let last_run_marker = vm.text("stop_time").to_owned();
        Ok(SourceVm { id, power, last_run_marker, definition_digest: definition, disks, attachments, connections })
    }

    async fn enable_tracking(&self, vm: Uuid, disk: Uuid) -> Result {
        let body = "<disk_attachment><disk><backup>incremental</backup></disk></disk_attachment>";
        self.connection.send(Method::PUT, &format!("vms/{vm}/diskattachments/{disk}"), body).await.map(drop)
    }

    async fn begin_capture(&self, vm: Uuid, id: Uuid, disks: &[Uuid], since: Option<&str>) -> Result<Capture> {
        backup::begin(&self.connection, vm, id, disks, since).await
    }

    async fn end_capture(&self, vm: Uuid, id: Uuid) -> Result {
        backup::end(&self.connection, vm, id).await
    }

    async fn open_disk(&self, disk: Uuid, capture: Option<&Capture>) -> Result<imageio::Download<'_>> {
        imageio::Download::open(&self.connection, disk, capture.map(|it| &*it.handle)).await
    }

    async fn close_reader(&self, handle: &str) -> Result {
        imageio::finalize(&self.connection, &id_of(&json!({"id": handle}))?.to_string()).await
    }

    async fn check_cutover(&self, vm: Uuid) -> Result {
        let snapshots = self.connection.get(&format!("vms/{vm}/snapshots")).await?;
        let is_preview = |it: &Value| it["snapshot_type"] == "preview" || it["snapshot_status"] == "in_preview";
        if snapshots["snapshot"].elements().iter().any(is_preview) {
            return Err(Error::failed("it previews a snapshot on the source; commit or undo that first"));
        }
        let Ok(pool) = id_of(&self.connection.get(&format!("vms/{vm}")).await?["vm_pool"]) else { return Ok(()) };
        match self.connection.get(&format!("vmpools/{pool}")).await?.text("prestarted_vms") {
            "" | "0" => Ok(()),
            _ => Err(Error::failed("its pool would start it again on the source; set its prestarted VMs to 0 there")),
        }
    }

    async fn set_power(&self, vm: Uuid, action: PowerAction) -> Result {
        let name = match action {
            PowerAction::Start => "start",
            PowerAction::Shutdown => "shutdown",
            PowerAction::PowerOff => "stop",
        };
        let Err(error) = self.connection.send(Method::POST, &format!("vms/{vm}/{name}"), "<action/>").await else {
            return Ok(());
        };
        // The engine rejects an action that has already taken effect.
        let is_done = match self.connection.get(&format!("vms/{vm}")).await?.text("status") {
            "down" => action != PowerAction::Start,
            "powering_down" => action == PowerAction::Shutdown,
            "wait_for_launch" | "powering_up" | "up" => action == PowerAction::Start,
            _ => false,
        };
        if is_done { Ok(()) } else { Err(error) }
    }

    async fn set_connections(&self, vm: &SourceVm, desired: &Connections) -> Result {
        let (path, current) = (format!("vms/{}", vm.id), &vm.connections);
        if current.is_highly_available != desired.is_highly_available {
            let body = format!(
                "<vm><high_availability><enabled>{}</enabled></high_availability></vm>",
                desired.is_highly_available
            );
            self.connection.send(Method::PUT, &path, &body).await?;
        }
        for nic in current.nics.symmetric_difference(&desired.nics) {
            let body = format!("<nic><plugged>{}</plugged></nic>", desired.nics.contains(nic));
            self.connection.send(Method::PUT, &format!("{path}/nics/{nic}"), &body).await?;
        }
        for disk in current.disks.symmetric_difference(&desired.disks) {
            let body = format!("<disk_attachment><active>{}</active></disk_attachment>", desired.disks.contains(disk));
            self.connection.send(Method::PUT, &format!("{path}/diskattachments/{disk}"), &body).await?;
        }
        Ok(())
    }
}
