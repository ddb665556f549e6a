//! `quorate image-source ...`.

pub(crate) mod args;
mod refresh;
mod tables;

use std::path::PathBuf;
use std::time::Duration;

use hostd_api::SecretText;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use hostd_api::storage::{ImageSourceCreate, ImageSourcePatch, ImageSourceView};
use hostd_api::write::WriteResponse;

use self::args::{ImageSourceCommand, ImageUrlArgs};
use super::Context;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::wait::{PollResult, spinner, until_without_retry};
use crate::{output, password};

pub(crate) async fn run(context: &Context, command: ImageSourceCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        ImageSourceCommand::List => {
            output::show(context.format, &client.call(routes::image_sources_list_sources()).await?)
        }
        ImageSourceCommand::Show { source } => listed::show_item::<ImageSourceView>(
            context,
            client.call(routes::image_sources_show_source(&source)).await?,
        ),
        ImageSourceCommand::Create { name, urls, interval, keep, storage } => {
            let ImageSourcePatch { url, checksum_url, .. } = read_urls(urls)?;
            let url =
                url.ok_or_else(|| Failure::Usage("the URL is missing; specify --url or --url-file".to_owned()))?;
            if checksum_url.is_none() {
                output::warn(&format!("image {name} is not verified; add --checksum-url"));
            }
            let every_minutes = minutes(interval);
            let body = ImageSourceCreate { name: name.clone(), url, checksum_url, storage, every_minutes, keep };
            wait_for_refresh(context, &client.call(routes::image_sources_create_source(&body)).await?, &name).await
        }
        ImageSourceCommand::Set { source, urls, interval, keep, storage } => {
            let patch = ImageSourcePatch { storage, every_minutes: interval.map(minutes), keep, ..read_urls(urls)? };
            if patch == ImageSourcePatch::default() {
                return Err(Failure::Usage("no change specified; see `quorate image-source set --help`".to_owned()));
            }
            let response = client.call(routes::image_sources_change_source(&source, &patch)).await?;
            print_success(context, &response, &format!("image source {source} updated"))
        }
        ImageSourceCommand::Refresh { source } => {
            let response = client.call(routes::image_sources_refresh_refresh_source(&source)).await?;
            wait_for_refresh(context, &response, &source).await
        }
        ImageSourceCommand::Delete { source } => {
            let response = client.call(routes::image_sources_remove_source(&source)).await?;
            print_success(context, &response, &format!("image source {source} deleted; its disks stay"))
        }
        ImageSourceCommand::Fetch { directory } => refresh::run(context, &directory).await,
    }
}

fn minutes(interval: Duration) -> u32 {
    u32::try_from(interval.as_secs() / 60).unwrap_or(u32::MAX)
}

fn read_urls(args: ImageUrlArgs) -> Result<ImageSourcePatch, Failure> {
    let read = |text: Option<String>, file: Option<PathBuf>| match file {
        Some(file) => password::read_trimmed(&file).map(Some),
        None => Ok(text.map(SecretText::new)),
    };
    let remove_checksum_url = args.checksum_url.as_deref() == Some("none");
    Ok(ImageSourcePatch {
        url: read(args.url, args.url_file)?,
        checksum_url: read(args.checksum_url.filter(|_| !remove_checksum_url), args.checksum_url_file)?,
        remove_checksum_url,
        ..ImageSourcePatch::default()
    })
}

/// Waits for the refresh that `response` has requested.
async fn wait_for_refresh(context: &Context, response: &WriteResponse, name: &str) -> Result<(), Failure> {
    if context.wait_options.no_wait {
        return print_success(context, response, &format!("refresh of image {name} queued"));
    }
    let query = &ReadQuery { min_seq: Some(response.seq), ..ReadQuery::default() };
    let poll = || async move {
        let Item { item, .. } = context.client.call(routes::image_sources_show_source(name).query(query)).await?;
        Ok(match item.failure {
            _ if item.is_refreshing => PollResult::Pending(format!("refreshing image {name}")),
            Some(why) => PollResult::Failed(format!("cannot refresh image {name}: {why}")),
            None => PollResult::Done(item.versions.first().map_or(0, |version| version.number)),
        })
    };
    let bar = output::progress(context.format, spinner("waiting"));
    let version_number = until_without_retry(&bar, "the refresh", context.wait_options.timeout, poll).await?;
    print_success(context, response, &format!("image {name} is up to date, at version {version_number}"))
}
