//! Compiles the rule tables to seccomp BPF filters and installs them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule, TargetArch,
};

use super::role::ThreadRole;
use super::rule::Rule;
use super::tables::{self, Table};

/// A filter could not be compiled or installed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FilterError {
    #[error("cannot compile the seccomp filter of thread {thread}: {message}")]
    Compile { thread: &'static str, message: String },
    #[error(
        "the kernel rejected the seccomp filter: {message}; CONFIG_SECCOMP_FILTER is required, or omit `--sandbox` to \
         run the guest without a filter"
    )]
    Install { message: String },
}

/// Set once the main thread has its filter. Every later thread must then install one.
static ACTIVE: AtomicBool = AtomicBool::new(false);
static HAS_PASSTHROUGH: AtomicBool = AtomicBool::new(false);
static PROGRAMS: [OnceLock<Result<BpfProgram, FilterError>>; ThreadRole::ALL.len()] =
    [const { OnceLock::new() }; ThreadRole::ALL.len()];

/// Adds the calls for VFIO to the filters. Call it before entering the sandbox.
pub(crate) fn allow_passthrough() {
    HAS_PASSTHROUGH.store(true, Ordering::SeqCst);
}

fn allowed_rules(role: ThreadRole, has_passthrough: bool) -> impl Iterator<Item = &'static Rule> {
    let rules = tables::allowed(role).into_iter().flat_map(Table::rules);
    rules.filter(move |rule| has_passthrough || !rule.needs_passthrough)
}

/// The filter that a new thread has to install, if this process has filters.
pub(super) fn program(role: ThreadRole) -> Result<Option<&'static BpfProgram>, FilterError> {
    if !ACTIVE.load(Ordering::SeqCst) {
        return Ok(None);
    }
    compiled(role).map(Some)
}

fn compiled(role: ThreadRole) -> Result<&'static BpfProgram, FilterError> {
    PROGRAMS[role as usize]
        .get_or_init(|| compile(role, HAS_PASSTHROUGH.load(Ordering::SeqCst)))
        .as_ref()
        .map_err(Clone::clone)
}

/// Compiles a role's filter. Any call that its tables do not allow traps.
fn compile(role: ThreadRole, has_passthrough: bool) -> Result<BpfProgram, FilterError> {
    let compile_error = |error: seccompiler::BackendError| FilterError::Compile {
        thread: role.thread_name(),
        message: error.to_string(),
    };
    let mut syscall_rules = std::collections::BTreeMap::<_, Option<Vec<SeccompRule>>>::new();
    for rule in allowed_rules(role, has_passthrough) {
        let mut conditions = Vec::new();
        for condition in rule.conditions() {
            let (mask, value) = condition.mask_and_value();
            let operator = match mask {
                u32::MAX => SeccompCmpOp::Eq,
                mask => SeccompCmpOp::MaskedEq(u64::from(mask)),
            };
            let width = SeccompCmpArgLen::Dword;
            conditions.push(
                SeccompCondition::new(condition.argument, width, operator, u64::from(value)).map_err(compile_error)?,
            );
        }
        let rules = syscall_rules.entry(rule.call()).or_insert_with(|| Some(Vec::new()));
        match rules {
            // A rule without conditions allows the call with any arguments.
            _ if conditions.is_empty() => *rules = None,
            Some(rules) => rules.push(SeccompRule::new(conditions).map_err(compile_error)?),
            None => {}
        }
    }
    let syscall_rules = syscall_rules.into_iter().map(|(call, rules)| (call, rules.unwrap_or_default())).collect();
    let filter = SeccompFilter::new(syscall_rules, SeccompAction::Trap, SeccompAction::Allow, TargetArch::x86_64);
    filter.and_then(BpfProgram::try_from).map_err(compile_error)
}

/// Makes `clone3` fail with ENOSYS, so that glibc falls back to `clone`. The flags of `clone3` are in memory, where a
/// filter cannot inspect them.
fn clone3_enosys_filter() -> Result<BpfProgram, FilterError> {
    let calls = [(libc::SYS_clone3, Vec::new())].into();
    let enosys_action = SeccompAction::Errno(libc::ENOSYS as u32);
    let filter = SeccompFilter::new(calls, SeccompAction::Allow, enosys_action, TargetArch::x86_64);
    filter
        .and_then(BpfProgram::try_from)
        .map_err(|error| FilterError::Compile { thread: ThreadRole::Main.thread_name(), message: error.to_string() })
}

fn install(program: &BpfProgram) -> Result<(), FilterError> {
    seccompiler::apply_filter(program).map_err(|error| FilterError::Install { message: error.to_string() })
}

/// Installs the main thread's filter and enables filters for all later threads. The process must be single-threaded.
pub(super) fn activate() -> Result<(), FilterError> {
    let program = compiled(ThreadRole::Main)?;
    install(&clone3_enosys_filter()?)?;
    install(program)?;
    ACTIVE.store(true, Ordering::SeqCst);
    Ok(())
}

/// Installs a new thread's filter or aborts, because no thread may run unfiltered. The kernel has accepted filters
/// before, so a failure means lack of memory.
pub(super) fn install_or_abort(program: &BpfProgram) {
    if let Err(error) = install(program) {
        eprintln!("vmm: {error}");
        std::process::abort();
    }
}

/// Installs a role's filter on the calling thread only.
#[cfg(test)]
pub(crate) fn filter_this_thread(role: ThreadRole) {
    install_or_abort(compiled(role).unwrap());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_roles_tables_make_a_filter() {
        // The kernel accepts 4096 instructions per filter, and 32768 per thread including inherited filters.
        for role in ThreadRole::ALL {
            assert!(compile(role, true).unwrap().len() < 4096, "{role:?}");
        }
        clone3_enosys_filter().unwrap();
    }

    #[test]
    fn only_a_guest_with_pci_devices_gets_the_vfio_calls() {
        for has_passthrough in [false, true] {
            for (role, call) in [
                (ThreadRole::Main, "VFIO_"),
                (ThreadRole::Lease, "VFIO_"),
                (ThreadRole::Vcpu, "VFIO_"),
                (ThreadRole::Vcpu, "SYS_pread64"),
                (ThreadRole::Vcpu, "SYS_pwrite64"),
            ] {
                let is_allowed = allowed_rules(role, has_passthrough).any(|rule| rule.to_string().starts_with(call));
                assert_eq!(is_allowed, has_passthrough, "{role:?} {call}");
            }
        }
    }
}
