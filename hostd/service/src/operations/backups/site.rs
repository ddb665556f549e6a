//! The site's own backup. Restoring it needs no running site, and is part of the CLI.

use hostd_api::Problem;
use hostd_api::backup::SiteBackupStatus;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::SiteBackupCommand;

use crate::operations::{Reader, Writer};

pub async fn status(reader: &Reader, query: &ReadQuery) -> Result<Item<SiteBackupStatus>, Problem> {
    reader.item(query, |state| Ok(SiteBackupStatus::of(state))).await
}

pub async fn request(writer: &Writer) -> Result<WriteResponse, Problem> {
    writer.write(SiteBackupCommand::Request.into()).await
}

pub async fn resume(writer: &Writer) -> Result<WriteResponse, Problem> {
    writer.write(SiteBackupCommand::Resume.into()).await
}
