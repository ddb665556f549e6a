//! Usage by project, in SQLite and PostgreSQL.

use dwh::report::Period;
use serde_json::json;
use statemachine::command::{Command, ProjectChange, ProjectCommand};
use statemachine::project::OwnedObject;
use statemachine::state::{MachineType, RunStrategy, VmSpec};

use super::block_on;
use super::inventory::upgraded;
use super::log::Log;
use super::postgres::Postgres;

const HOUR_MS: u64 = 3_600_000;

#[test]
fn a_vm_counts_for_each_project_while_that_project_owns_it() {
    let (mut log, home, server) = (Log::new(), tempfile::tempdir().unwrap(), Postgres::start());
    let machine = MachineType::QBios1;
    let spec = VmSpec { vcpus: 2, memory_mib: 512, machine, cdroms: vec![String::new()], ..VmSpec::default() };
    log.root(Command::VmDefine { name: "web".to_owned(), cluster: None, spec, run_strategy: RunStrategy::Manual });
    let (vm, start_ms) = (log.fold.state.vm_by_name("web").unwrap().0, log.now_ms);
    for (name, hours) in [("blog", 2), ("shop", 3)] {
        let clusters = Some(log.fold.state.clusters.iter().map(|(id, _)| *id).collect());
        let change = ProjectChange { clusters, ..ProjectChange::default() };
        log.root(ProjectCommand::Create { name: name.to_owned(), change }.into());
        let project = log.fold.state.project_by_name(name);
        log.root(ProjectCommand::Assign { objects: vec![OwnedObject::Vm(vm)], project }.into());
        log.now_ms += hours * HOUR_MS;
    }
    log.root(Command::VmDelete { vm });
    log.root(ProjectCommand::Remove { project: log.fold.state.project_by_name("blog").unwrap() }.into());
    let period = Period { from_ms: (start_ms + HOUR_MS) as i64, to_ms: (log.now_ms + HOUR_MS) as i64 };
    block_on(async {
        for url in [format!("sqlite:{}/dwh.db", home.path().display()), server.url()] {
            let database = upgraded(&url, &log).await;
            let report = database.report_projects(period).await.unwrap();
            assert_eq!(json!(report.rows), json!([["blog", 1, 2.0, 0.5, 0.0], ["shop", 1, 6.0, 1.5, 0.0]]));
            let (expected, actual) = database.verify().await.unwrap();
            assert_eq!(expected, actual);
        }
    });
}
