//! Output of `quorate guest` and `quorate vm serial-log`.

use hostd_api::guest::{AgentHealth, AgentView, GuestSshKeys, TrimResponse};
use hostd_api::serial_log::{SerialLog, plain_text};

use crate::output::{Show, Table, or_dash, printable, yes_no};

impl Show for AgentView {
    fn table(&self) -> String {
        let mut table = Table::without_header();
        let health = match self.health {
            AgentHealth::Absent => "absent: install qemu-guest-agent in the guest",
            AgentHealth::Up => "up",
            AgentHealth::Silent => "unresponsive: connected but not responding",
        };
        table.field("agent", health);
        table.field("version", or_dash(self.version.as_ref()));
        table.field("frozen", yes_no(self.frozen));
        let mut text = table.render();
        if self.filesystems.is_empty() {
            return text;
        }
        let mut table = Table::with_header(&["FILE SYSTEM", "SIZE MIB", "USED MIB", "USED"]);
        for filesystem in &self.filesystems {
            let mib = |bytes: Option<u64>| or_dash(bytes.map(|bytes| bytes >> 20));
            let used_percent = filesystem.used_bytes.zip(filesystem.total_bytes.filter(|total| *total > 0));
            let used_percent =
                used_percent.map(|(used, total)| format!("{} %", u128::from(used) * 100 / u128::from(total)));
            let (total, used) = (mib(filesystem.total_bytes), mib(filesystem.used_bytes));
            table.row(vec![filesystem.mountpoint.clone(), total, used, or_dash(used_percent)]);
        }
        text.push('\n');
        text.push_str(&table.render());
        text
    }
}

impl Show for GuestSshKeys {
    fn table(&self) -> String {
        self.keys.iter().map(|key| printable(key) + "\n").collect()
    }
}

impl Show for TrimResponse {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["FILE SYSTEM", "TRIMMED MIB", "ERROR"]);
        for filesystem in &self.filesystems {
            let trimmed = or_dash(filesystem.trimmed_bytes.map(|bytes| bytes >> 20));
            table.row(vec![filesystem.mountpoint.clone(), trimmed, or_dash(filesystem.error.as_ref())]);
        }
        table.render()
    }
}

impl Show for SerialLog {
    fn table(&self) -> String {
        let mut text = String::new();
        for segment in &self.segments {
            text += &format!("--- host {}, seq {} ---\n{}\n", segment.host_name, segment.seq, segment.text.trim_end());
        }
        plain_text(text.as_bytes())
    }
}
