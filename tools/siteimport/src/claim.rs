//! One importer at a time works on a VM. It names itself in the record, and keeps changing the record's revision.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::record::ImportRecord;
use crate::{Error, Result, Target};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// A record that has not changed for this long belongs to an importer that is gone.
const CLAIM_EXPIRY: Duration = Duration::from_secs(60);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The boot and the PID namespace, within which a process id has a meaning. Elsewhere than on Linux, it is unique.
static PROCESS_SCOPE: LazyLock<String> = LazyLock::new(|| {
    match (std::fs::read_to_string("/proc/sys/kernel/random/boot_id"), std::fs::read_link("/proc/self/ns/pid")) {
        (Ok(boot), Ok(namespace)) => format!("{} {} ", boot.trim(), namespace.display()),
        _ => format!("{} ", Uuid::new_v4()),
    }
});

fn local_holder_name() -> String {
    format!("{}{}", *PROCESS_SCOPE, std::process::id())
}

fn has_exited(holder: &str) -> bool {
    holder.strip_prefix(&*PROCESS_SCOPE).is_some_and(|pid| !Path::new("/proc").join(pid).exists())
}

pub(crate) async fn wait_until_free(target: &Target, record: ImportRecord) -> Result<ImportRecord> {
    let start = Instant::now();
    while record.progress.holder.as_deref().is_some_and(|it| !has_exited(it)) && start.elapsed() < CLAIM_EXPIRY {
        tokio::time::sleep(WATCH_INTERVAL).await;
        if ImportRecord::load(target, record.vm).await?.is_none_or(|stored| stored.revision != record.revision) {
            return Err(Error::Superseded);
        }
    }
    Ok(record)
}

pub(crate) struct Claim<'a> {
    target: &'a Target,
    pub(crate) vm: Uuid,
    pub(crate) name: String,
    record: RefCell<ImportRecord>,
    save_lock: tokio::sync::Mutex<()>,
}

impl<'a> Claim<'a> {
    pub(crate) async fn acquire(target: &'a Target, vm: Uuid) -> Result<Claim<'a>> {
        let mut record =
            wait_until_free(target, ImportRecord::load(target, vm).await?.ok_or(Error::Superseded)?).await?;
        record.progress.holder = Some(local_holder_name());
        record.save(target).await.map_err(|error| if error.status() == 409 { Error::Superseded } else { error })?;
        Ok(Claim { target, vm, name: record.name.clone(), record: record.into(), save_lock: Default::default() })
    }

    /// As last saved.
    pub(crate) fn record(&self) -> ImportRecord {
        self.record.borrow().clone()
    }

    /// Also proves that the claim is still held, so it precedes each change of the source.
    pub(crate) async fn update(&self, change: impl Fn(&mut ImportRecord)) -> Result {
        let _guard = self.save_lock.lock().await;
        loop {
            let mut record = self.record();
            change(&mut record);
            let error = match record.save(self.target).await {
                Ok(()) => {
                    self.record.replace(record);
                    return Ok(());
                }
                Err(error) if matches!(error.status(), 404 | 409) => error,
                Err(error) => return Err(error),
            };
            // An earlier update may have taken effect without its response.
            match ImportRecord::load(self.target, self.vm).await? {
                Some(stored) if stored.progress.holder != Some(local_holder_name()) => return Err(Error::Superseded),
                Some(stored) if stored.revision != record.revision => drop(self.record.replace(stored)),
                Some(_) => return Err(error),
                None => return Err(Error::failed("the VM or its import record was deleted; run `apply` again")),
            }
        }
    }

    /// Ends only with an error: the claim is lost, or another importer could soon take it.
    pub(crate) async fn renew(&self) -> Result<Infallible> {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let renewed = tokio::time::timeout(CLAIM_EXPIRY / 2, self.update(|_| {})).await;
            renewed.map_err(|_| Error::failed("this site does not respond; check it, and repeat the command"))??;
        }
    }

    pub(crate) async fn release(&self) -> Result {
        self.update(|record| record.progress.holder = None).await
    }
}
