//! `quorate site recover`: makes this host the only member of its site after quorum is lost. hostd must be stopped.

use std::path::Path;

use common::causes::error_chain;
use consensus::recover::{self, RecoveryPreview};
use jiff::Timestamp;

use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Show, Table};

impl Show for RecoveryPreview {
    fn table(&self) -> String {
        let mut table = Table::without_header();
        table.field("site", format!("{}, new generation {}", self.site, self.generation));
        table.field("surviving host", &self.host);
        let time = i64::try_from(self.at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.map_or("-".to_owned(), |time| format!("{time:.0}"));
        table.field("last batch here", format!("{}, at {time}", self.head));
        let last_entry =
            self.last_entry.map(|last_entry| format!("term {}, index {}", last_entry.term, last_entry.index));
        table.field(
            "last log entry here",
            last_entry.unwrap_or("none: this host only replicated committed batches".to_owned()),
        );
        for (host, vms) in &self.removed_hosts {
            table.field("removed host", format!("{host}, with {}", output::pluralize(u64::from(*vms), "VM")));
        }
        table.render()
    }
}

pub(crate) async fn run(context: &Context, data_dir: &Path, all_other_hosts_are_off: bool) -> Result<(), Failure> {
    let recover_error = |error: recover::RecoverError| Failure::Local(error_chain(&error));
    if !data_dir.is_dir() {
        let path = data_dir.display();
        return Err(Failure::Local(format!(
            "cannot recover: the directory {path} does not exist; pass the data_dir of hostd.toml as --data-dir"
        )));
    }
    if let Some(path) = recover::missing_key_file(data_dir) {
        let next_step = match all_other_hosts_are_off {
            true => "set them again after the recovery".to_owned(),
            false => format!("to keep them, first copy {} from a host of this site that has it", path.display()),
        };
        output::warn(&format!(
            "this host has no CA key, so it cannot decrypt the secrets of fence devices, iSCSI domains, webhooks and \
             directories; {next_step}"
        ));
        output::warn(
            "without the CA key, VMs with user data or an unattend file do not start until you set it again, and \
             encrypted disks need their exported key and `quorate storage import-key`",
        );
    }
    if !all_other_hosts_are_off {
        output::show(context.format, &recover::preview(data_dir).await.map_err(recover_error)?)?;
        return Err(Failure::Local(
            "nothing was changed. Recovery loses acknowledged changes that this host never received, and restarts \
             the VMs of the other hosts here: a VM that still runs there would run twice and corrupt its disks. \
             Compare the last log entry on every surviving host and choose the highest term, then the highest index; \
             power off all other hosts; then confirm with --all-other-hosts-are-off"
                .to_owned(),
        ));
    }
    let now_ms = Timestamp::now().as_millisecond().max(0) as u64;
    output::show(context.format, &recover::execute(data_dir, now_ms).await.map_err(recover_error)?)?;
    output::advise(
        context.format,
        "start hostd with `systemctl start hostd`; then delete only `identity`, `raft` and `marks` in the data \
         directory of each other host, and join it with a new token",
    );
    Ok(())
}
