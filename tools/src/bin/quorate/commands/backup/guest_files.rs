//! `quorate backup files` and `quorate backup extract`.

use std::io::Write;
use std::path::Path;

use futures::TryStreamExt;
use hostd_api::backup::BackupFileQuery;
use hostd_api::display::printable;
use serde_json::json;
use statemachine::storage::format_size;

use super::args::BackupFileArgs;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;

async fn resolve_file_query(
    context: &Context,
    args: BackupFileArgs,
) -> Result<(String, String, BackupFileQuery), Failure> {
    let BackupFileArgs { backup, path, filesystem, place: repository_option } = args;
    let repository = super::resolve_repository(context, repository_option).await?;
    output::advise(context.format, "opening the disks of the backup");
    Ok((repository, backup, BackupFileQuery { path, filesystem }))
}

pub(crate) async fn list(context: &Context, args: BackupFileArgs) -> Result<(), Failure> {
    let (repository, backup, query) = resolve_file_query(context, args).await?;
    let directory = context.client.backup_files(&repository, &backup, &query).await?;
    let filesystems = directory.filesystems.join(", ");
    if directory.entries.is_none() {
        return Err(Failure::Usage(format!("choose one of {} with --filesystem", printable(&filesystems))));
    }
    output::advise(context.format, &format!("file systems: {}", printable(&filesystems)));
    output::show(context.format, &directory)
}

/// The file appears only when it is complete, and never replaces another.
pub(crate) async fn extract(context: &Context, args: BackupFileArgs, target: &Path) -> Result<(), Failure> {
    let write_error = |error: std::io::Error| Failure::Local(format!("cannot write {}: {error}", target.display()));
    if context.is_dry_run {
        return Err(Failure::Usage("`backup extract` does not support --dry-run".to_owned()));
    }
    if target.symlink_metadata().is_ok() {
        return Err(Failure::Local(format!("{} exists; give the name of a new file", target.display())));
    }
    let directory = target.parent().unwrap_or(Path::new("."));
    let temp_file = (target != Path::new("-")).then(|| tempfile::NamedTempFile::new_in(directory));
    let mut temp_file = temp_file.transpose().map_err(write_error)?;
    let (repository, backup, query) = resolve_file_query(context, args).await?;
    let (bytes, is_archive, content) = context.client.backup_file(&repository, &backup, &query).await?;
    let (bar, mut content) = (job::progress_bar(context, printable(&query.path), bytes), std::pin::pin!(content));
    while let Some(chunk) = content.try_next().await? {
        match &mut temp_file {
            Some(file) => file.write_all(&chunk).map_err(write_error)?,
            None => output::print_bytes(&chunk)?,
        }
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    let Some(temp_file) = temp_file else { return Ok(()) };
    temp_file.as_file().sync_all().map_err(write_error)?;
    temp_file.persist_noclobber(target).map_err(|error| write_error(error.error))?;
    let archive_note = if is_archive { ", as a tar archive" } else { "" };
    let message = format!("{} saved to {}{archive_note} ({})", query.path, target.display(), format_size(bytes));
    output::print_result(context.format, &json!({ "bytes": bytes, "is_archive": is_archive }), &printable(&message))
}
