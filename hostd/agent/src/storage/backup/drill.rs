//! This host's steps of restore drills: reading the definition from the backup, and checking the guest.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backup_protocol::{Operation, Request, Response};
use statemachine::backup::{Drill, DrillCheck};
use statemachine::command::{BackupCommand, Command, DrillReport, SavedVm};
use statemachine::reasons;
use statemachine::{Fold, Seq, State, VmId};
use storage::backup_worker::{self, Supervisor, WorkerError};
use storage::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{sleep, timeout};
use vmm_control::Call;

use crate::guest_agent::task::Health;
use crate::reconcile::AgentHandle;
use crate::storage::{POLL_INTERVAL, Storage, WorkKey};
use crate::text;
use crate::vmm_client::raw_stream;

const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const SCREENSHOT_TIMEOUT: Duration = Duration::from_secs(10);
const SCREENSHOT_MAX_BYTES: u64 = 16 << 20;
const PNG_TRAILER: &[u8] = b"IEND\xae\x42\x60\x82";

impl Storage {
    fn screenshot_dir(&self) -> PathBuf {
        self.config.data_dir.join("drills")
    }

    pub fn drill_screenshot(&self, drill: Seq) -> PathBuf {
        self.screenshot_dir().join(format!("{drill}.png"))
    }
}

pub(in crate::storage) fn start_due(storage: &Arc<Storage>, state: &State) {
    for (&vm, drill) in state.drills.iter().filter(|(_, drill)| drill.reporting_host(state) == Some(storage.log.host()))
    {
        if drill.temporary_vm.is_none_or(|guest| storage.agent.control_socket(guest).is_some()) {
            let drill = drill.clone();
            storage
                .spawn_exclusive(vec![WorkKey::Drill(drill.id)], move |storage| DrillStep { storage, vm, drill }.run());
        }
    }
}

/// A step ends when the drill changes in the log. A restarted hostd repeats it.
struct DrillStep<'a> {
    storage: &'a Storage,
    vm: VmId,
    drill: Drill,
}

impl DrillStep<'_> {
    fn run(&self) {
        let report = self.ensure_current().and_then(|()| match self.drill.temporary_vm {
            None => self.read_definition(),
            Some(guest) => self.check_guest(guest).map(|report| (report, false)),
        });
        match report.and_then(|(report, is_encrypted)| self.report(&report, is_encrypted)) {
            Ok(()) => return,
            Err(Error::Interrupted) => {}
            Err(why) => {
                let failure = Some(text::detail(&why.to_string()));
                let _ = self.report(&DrillReport::Ended { failure, has_screenshot: false }, false);
            }
        }
        self.storage.log.sleep_unless_shutdown(POLL_INTERVAL);
    }

    fn ensure_current(&self) -> Result {
        let is_current = self.storage.log.fold().state.drills.get(&self.vm) == Some(&self.drill);
        is_current.ok_or(Error::Interrupted)
    }

    fn report(&self, report: &DrillReport, is_encrypted: bool) -> Result {
        let (log, vm, drill) = (&self.storage.log, self.vm, self.drill.id);
        loop {
            let command = BackupCommand::DrillReport { host: log.host(), vm, drill, report: report.clone() };
            match log.block_on(log.clone().propose(Command::from(command).encrypted_if(is_encrypted)))? {
                Err(Error::Interrupted) if log.sleep_unless_shutdown(POLL_INTERVAL) => self.ensure_current()?,
                result => return result.map(drop),
            }
        }
    }

    /// Also returns whether the backup is of encrypted disks.
    fn read_definition(&self) -> Result<(DrillReport, bool)> {
        let Drill { repository, backup, .. } = &self.drill;
        let request = Request {
            access: super::access(self.storage, repository)?,
            operation: Operation::Show { backup: backup.clone() },
        };
        let supervisor = Supervisor {
            idle_timeout: IDLE_TIMEOUT,
            on_progress: &|_| self.ensure_current(),
            on_read_complete: &|| Ok(()),
        };
        let definition = match backup_worker::run(&request, &supervisor) {
            Ok(Response::Manifest { manifest, .. }) => {
                let is_encrypted = manifest.definition[backup_protocol::ENCRYPTED_KEY] == true;
                let saved = serde_json::from_value(manifest.definition).map_err(|error| error.to_string());
                saved.map(|saved| (self.definition_report(saved), is_encrypted))
            }
            Ok(_) => Err("the backup worker's response does not fit the request".to_owned()),
            Err(WorkerError::Stopped(error)) => return Err(error),
            Err(error) => Err(error.to_string()),
        };
        let unreadable_error = |why: String| Error::Rejected(reasons::backup_unreadable(&repository, &why));
        definition.map_err(unreadable_error)
    }

    /// During an upgrade, the site cannot store the disk settings that a backup of a newer site has.
    fn definition_report(&self, mut saved: Box<SavedVm>) -> DrillReport {
        let level = self.storage.log.fold().state.feature_level();
        for disk in saved.disks.values_mut() {
            disk.reset_settings_above(level);
        }
        DrillReport::Definition(saved)
    }

    fn check_guest(&self, guest: VmId) -> Result<DrillReport> {
        let (log, vm, drill) = (&self.storage.log, self.vm, self.drill.clone());
        let (agent, mut folds) = (self.storage.agent.clone(), log.cluster.watch_fold());
        let has_passed = log.block_on(async move {
            let limit = Duration::from_secs(drill.check.timeout_s.into());
            tokio::select! {
                result = timeout(limit, wait_for_boot(&agent, guest, &drill.check)) => Ok(result.is_ok()),
                _ = folds.wait_for(|fold| fold.state.drills.get(&vm) != Some(&drill)) => Err(Error::Interrupted),
            }
        })??;
        let failure = (!has_passed).then(|| text::detail(&self.timeout_message(guest)));
        Ok(DrillReport::Ended { failure, has_screenshot: self.save_screenshot(guest).is_some() })
    }

    fn timeout_message(&self, guest: VmId) -> String {
        let DrillCheck { console_text, timeout_s } = &self.drill.check;
        match (self.storage.log.fold().state.disk_faults.get(&guest), console_text) {
            (Some(fault), _) => format!("the guest is paused on an error of disk {}: {}", fault.disk, fault.message),
            (None, Some(text)) => reasons::drill_console_timeout(&text, &timeout_s),
            (None, None) => reasons::drill_agent_timeout(&timeout_s),
        }
    }

    /// `None` if there is none, as for a guest without a display.
    fn save_screenshot(&self, guest: VmId) -> Option<()> {
        let socket = self.storage.agent.control_socket(guest)?;
        let capture = async move {
            let (stream, mut png) = (raw_stream(&socket, Call::ScreenshotAttach).await.ok()?, Vec::new());
            stream.take(SCREENSHOT_MAX_BYTES).read_to_end(&mut png).await.ok()?;
            png.ends_with(PNG_TRAILER).then_some(png)
        };
        let png = self.storage.log.block_on(async { timeout(SCREENSHOT_TIMEOUT, capture).await.ok()? }).ok()??;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.storage.screenshot_dir());
        let saved = created.and_then(|()| fs::write(self.storage.drill_screenshot(self.drill.id), png));
        saved.inspect_err(|why| tracing::warn!(vm = %self.vm, "cannot save the screenshot of a drill: {why}")).ok()
    }
}

async fn wait_for_boot(agent: &AgentHandle, guest: VmId, check: &DrillCheck) {
    loop {
        let has_booted = match (&check.console_text, agent.control_socket(guest)) {
            (None, _) => agent.guest_agent(guest).is_some_and(|it| matches!(it.view.borrow().health, Health::Up)),
            // The VMM sends its scrollback first.
            (Some(text), Some(socket)) => match raw_stream(&socket, Call::ConsoleAttach).await {
                Ok(console) => contains(console, text.as_bytes()).await,
                Err(_) => false,
            },
            (Some(_), None) => false,
        };
        if has_booted {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads until `text` appears or the stream ends.
async fn contains(mut stream: impl AsyncRead + Unpin, text: &[u8]) -> bool {
    let (mut recent, mut buffer) = (Vec::new(), [0; 4096]);
    while let Ok(count @ 1..) = stream.read(&mut buffer).await {
        recent.extend_from_slice(&buffer[..count]);
        if recent.windows(text.len()).any(|window| window == text) {
            return true;
        }
        recent.drain(..recent.len().saturating_sub(text.len()));
    }
    false
}

pub(super) fn remove_old_screenshots(storage: &Storage, fold: &Fold) {
    let active = fold.state.drills.values().map(|drill| drill.id);
    let retained_ids: BTreeSet<Seq> = fold.state.last_drills.values().map(|result| result.id).chain(active).collect();
    for path in fs::read_dir(storage.screenshot_dir()).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let id = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).map(Seq);
        if id.is_some_and(|id| id <= fold.head.seq && !retained_ids.contains(&id)) {
            // The next change of a drill repeats a failed removal.
            let _ = fs::remove_file(path);
        }
    }
}
