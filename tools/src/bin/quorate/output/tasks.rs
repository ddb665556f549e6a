//! Tasks.

use hostd_api::read::{Item, List};
use hostd_api::task::TaskView;

use super::fields::moment;
use super::table::{or_dash, yes_no};
use super::{Show, Table, name};

pub(crate) fn task_state(task: &TaskView) -> String {
    let percent = task.percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
    format!("{}{percent}", task.state.name())
}

/// The operation and its object, such as `upload debian` or `power off n2`.
pub(crate) fn task_title(task: &TaskView) -> String {
    let operation = match task.job_kind {
        Some(kind) => kind.name(),
        None => task.kind.name().replace('_', " "),
    };
    let subject = task.subject.clone().or_else(|| task.vm.map(|_| "of a deleted VM".to_owned()));
    let parts = [Some(operation), task.power_action.map(|action| name(&action)), subject];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

impl Show for List<TaskView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["TASK", "STARTED", "WHAT", "STATE", "DETAIL"]);
        for task in &self.items {
            let (started, detail) = (or_dash(task.started.map(moment)), task.detail.clone().unwrap_or_default());
            table.row(vec![task.id.to_string(), started, task_title(task), task_state(task), detail]);
        }
        table.render()
    }
}

impl Show for Item<TaskView> {
    fn table(&self) -> String {
        let (task, mut table) = (&self.item, Table::bare());
        table.field("task", task.id);
        table.field("what", task_title(task));
        table.field("state", task_state(task));
        table.field("detail", or_dash(task.detail.as_ref()));
        table.field("started", or_dash(task.started.map(moment)));
        table.field("started by", or_dash(task.actor.as_ref()));
        table.field("ended", or_dash(task.ended.map(moment)));
        table.field("cancelable", yes_no(task.is_cancelable));
        table.render()
    }
}
