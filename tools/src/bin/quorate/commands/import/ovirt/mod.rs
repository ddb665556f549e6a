//! `quorate import ovirt`. The crate `siteimport` has the steps.

pub(crate) mod args;
mod display;

use std::io::ErrorKind;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use common::atomic_file::{AtomicFile, Fsync};
use hostd_api::display::printable;
use hostd_api::routes;
use hostd_api::site_import::{ImportMessage, SiteImportPlan};
use siteimport::{Engine, EngineLogin, Options, Reporter, Selection, Target};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use self::args::ImportStep::{self, Apply, Cutover, Finish, Plan, Rollback, Status, Sync};
use self::args::{OvirtImportArgs, SiteImportCommand};
use self::display::ImportDisplay;
use crate::args::ClearableValue;
use crate::commands::Context;
use crate::common::confirmation;
use crate::exit::Failure;
use crate::{output, password};

const DEFAULT_PLAN_FILE: &str = "import-plan.yaml";
const DEFAULT_PARALLEL: NonZeroUsize = NonZeroUsize::new(4).unwrap();
const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(300);
const CA_MAX_BYTES: usize = 1 << 20;
const PLAN_MAX_BYTES: usize = 256 << 20;

impl From<siteimport::Error> for Failure {
    fn from(error: siteimport::Error) -> Failure {
        match error {
            siteimport::Error::Client(error) => Failure::Client(error),
            other => Failure::OperationFailed(printable(&other.to_string())),
        }
    }
}

pub(crate) async fn run(context: &Context, SiteImportCommand::Ovirt(args): SiteImportCommand) -> Result<(), Failure> {
    let source = Engine::name_of(&args.url).map_err(|error| Failure::Usage(error.to_string()))?;
    check_options(context, &args)?;
    let target = Target::connect(&context.client).await?;
    if args.step == Status {
        let mut imports = context.client.call(routes::vm_imports_list()).await?;
        imports.items.retain(|it| it.source == source);
        return output::show(context.format, &imports);
    }
    if let Some(effect) = confirmation_text(&args).filter(|_| context.should_prompt) {
        confirmation::confirm_reversible(&effect)?;
    }
    let display = Rc::new(ImportDisplay::new(context.format, args.json_lines));
    let (interrupt, interrupted) = watch::channel(false);
    let reporter = Reporter::new({
        let (display, interrupt) = (display.clone(), interrupt.clone());
        // The reader of the output is gone, so no operator would learn the results.
        move |message| display.show(message).unwrap_or_else(|_| interrupt.send_modify(|is_set| *is_set = true))
    });
    let result = match args.step {
        Finish => {
            siteimport::finish(&source, &target, &selection(&args), args.force, &reporter).await.map_err(Failure::from)
        }
        _ => {
            let options = options(&args, interrupted);
            run_engine_step(context, &args, &target, &options, &reporter, &display, &interrupt).await
        }
    };
    display.finish(args.step != Plan)?;
    result?;
    match reporter.failure_count() {
        0 => Ok(()),
        count => Err(Failure::Partial {
            why: format!("the step failed for {}", output::pluralize(count as u64, "object")),
            code: 1,
        }),
    }
}

async fn run_engine_step(
    context: &Context,
    args: &OvirtImportArgs,
    target: &Target,
    options: &Options,
    reporter: &Reporter,
    display: &ImportDisplay,
    interrupt: &watch::Sender<bool>,
) -> Result<(), Failure> {
    let path = args.plan.as_deref().unwrap_or(Path::new(DEFAULT_PLAN_FILE));
    let saved_plan = if matches!(args.step, Plan | Apply) { read_plan(path)? } else { None };
    if args.step == Apply && saved_plan.is_none() {
        return Err(Failure::Local(format!("{} does not exist; run the step `plan` first", path.display())));
    }
    let engine = Engine::sign_in(engine_login(args)?).await?;
    let step = async {
        match (args.step, &saved_plan) {
            (Sync, _) => Ok(siteimport::sync(&engine, target, options, reporter).await?),
            (Cutover, _) => Ok(siteimport::cutover(&engine, target, options, reporter).await?),
            (Rollback, _) => Ok(siteimport::rollback(&engine, target, options, reporter).await?),
            (Apply, Some(plan)) => Ok(siteimport::apply(&engine, target, plan, reporter).await?),
            _ => {
                let plan = siteimport::plan(&engine, target, saved_plan.as_ref(), reporter).await?;
                AtomicFile::new(path, Fsync::File)
                    .mode(0o600)
                    .write(siteimport::write_plan(&plan).as_bytes())
                    .map_err(|error| Failure::Local(format!("cannot write {}: {error}", path.display())))?;
                display.show(ImportMessage::Plan(plan))?;
                if !args.json_lines {
                    output::advise(
                        context.format,
                        &format!("\nRead and edit {}, then run the step `apply`.", path.display()),
                    );
                }
                Ok(())
            }
        }
    };
    // The steps that change the engine clean up after the first signal.
    let needs_cleanup = !matches!(args.step, Plan | Apply);
    let result = tokio::select! {
        result = step => result,
        failure = wait_for_signals(needs_cleanup, interrupt) => Err(failure),
    };
    engine.sign_out().await;
    result
}

async fn wait_for_signals(needs_cleanup: bool, interrupt: &watch::Sender<bool>) -> Failure {
    let (Ok(mut sigint), Ok(mut sigterm)) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) else {
        return std::future::pending().await;
    };
    loop {
        tokio::select! {
            _ = sigint.recv() => {}
            _ = sigterm.recv() => {}
        }
        if interrupt.send_replace(true) || !needs_cleanup {
            return Failure::Local("the step was interrupted; repeat the command to continue".to_owned());
        }
        output::warn("finalizing the backups on the engine; interrupt again to leave that to the next run");
    }
}

/// No option is ignored.
fn check_options(context: &Context, args: &OvirtImportArgs) -> Result<(), Failure> {
    let has_selection = !args.vms.is_empty() || args.search.is_some() || args.all;
    let step_options: [(&str, bool, &[ImportStep]); 12] = [
        ("a choice of VMs", has_selection, &[Sync, Cutover, Rollback, Finish]),
        ("--plan", args.plan.is_some(), &[Plan, Apply]),
        ("--bandwidth", args.bandwidth.is_some(), &[Sync, Cutover]),
        ("--parallel", args.parallel.is_some(), &[Sync, Cutover, Rollback]),
        ("--verify-all", args.verify_all, &[Sync, Cutover]),
        ("--full", args.full, &[Sync, Cutover]),
        ("--shutdown-timeout", args.shutdown_timeout.is_some(), &[Cutover, Rollback]),
        ("--power-off", args.power_off, &[Cutover, Rollback]),
        ("--split-groups", args.split_groups, &[Cutover]),
        ("--discard-changes", args.discard_changes, &[Rollback]),
        ("--overwrite", args.overwrite, &[Sync, Cutover]),
        ("--force", args.force, &[Finish]),
    ];
    let name = |step: &ImportStep| format!("{step:?}").to_lowercase();
    let why = match step_options.iter().find(|(_, is_given, steps)| *is_given && !steps.contains(&args.step)) {
        Some((option, _, steps)) => {
            format!("{option} applies only to {}", Vec::from_iter(steps.iter().map(name)).join(", "))
        }
        None if !has_selection && matches!(args.step, Cutover | Rollback | Finish) => {
            format!("{} needs the names of VMs, --search or --all", name(&args.step))
        }
        None if args.force && args.vms.is_empty() => "--force needs the names of VMs".to_owned(),
        None if context.project.is_some() => "an import is for the whole site; omit --project".to_owned(),
        None => return Ok(()),
    };
    Err(Failure::Usage(why))
}

fn selection(args: &OvirtImportArgs) -> Selection {
    match &args.search {
        Some(search) => Selection::Search(search.clone()),
        None if args.vms.is_empty() => Selection::All,
        None => Selection::Named(args.vms.clone()),
    }
}

fn confirmation_text(args: &OvirtImportArgs) -> Option<String> {
    let vms = match selection(args) {
        Selection::All => "all VMs of the import".to_owned(),
        Selection::Named(names) => names.join(", "),
        Selection::Search(search) => format!("the VMs that match {search}"),
    };
    match args.step {
        Cutover => Some(format!("Shut down {vms} on the engine, to start them here")),
        Rollback => Some(format!("Stop {vms} here, and return them to the engine as they were at their cutover")),
        Finish => Some(format!("End the import of {vms}, after which there is no rollback")),
        _ => None,
    }
}

fn options(args: &OvirtImportArgs, interrupted: watch::Receiver<bool>) -> Options {
    let mib_per_second = if let Some(ClearableValue::Some(rate)) = args.bandwidth { rate } else { 0 };
    Options {
        selection: selection(args),
        parallel: args.parallel.unwrap_or(DEFAULT_PARALLEL),
        bytes_per_second: NonZeroU64::new(u64::from(mib_per_second) << 20),
        verify_all: args.verify_all,
        full: args.full,
        overwrite: args.overwrite,
        discard_changes: args.discard_changes,
        split_groups: args.split_groups,
        shutdown_timeout: args.shutdown_timeout.unwrap_or(DEFAULT_SHUTDOWN_TIMEOUT),
        power_off: args.power_off,
        interrupted,
    }
}

fn read_error(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::Local(printable(&format!("cannot read {}: {why}", path.display())))
}

fn read_plan(path: &Path) -> Result<Option<SiteImportPlan>, Failure> {
    match textfile::read_file(path, PLAN_MAX_BYTES) {
        Ok(bytes) => siteimport::read_plan(&bytes).map(Some).map_err(|error| read_error(path, error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(read_error(path, error)),
    }
}

fn engine_login(args: &OvirtImportArgs) -> Result<EngineLogin, Failure> {
    let read_ca = |path: &Path| textfile::read_text_file(path, CA_MAX_BYTES).map_err(|error| read_error(path, error));
    let ca = args.engine_ca.as_deref().map(read_ca).transpose()?;
    let no_terminal_message = "the password prompt needs a terminal; use --engine-password-file";
    let password = match &args.engine_password_file {
        Some(path) => password::read(path)?,
        None => {
            password::prompt_secret(&format!("Password of {} on the engine", args.engine_user), no_terminal_message)?
        }
    };
    Ok(EngineLogin { url: args.url.clone(), user: args.engine_user.clone(), password, ca })
}
