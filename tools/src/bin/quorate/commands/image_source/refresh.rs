//! One refresh of an image source, which the leader's hostd runs as a child process (ADR 95).

use std::path::Path;

use hostd_api::inventory::ChosenId;
use hostd_api::routes;
use hostd_api::storage::{DiskCreate, ImageFetchOrder};
use reqwest::Url;
use statemachine::storage::{Image, ImageFormat, ImageRefreshOutcome};

use crate::commands::Context;
use crate::commands::disk::args::Checksum;
use crate::exit::Failure;
use crate::image::fetch;
use crate::image::upload::ImageFile;

pub(crate) async fn run(context: &Context, directory: &Path) -> Result<(), Failure> {
    let directory_error = |why: std::io::Error| Failure::Local(format!("cannot use {}: {why}", directory.display()));
    let fetch_request = std::fs::read(directory.join(ImageFetchOrder::FILE)).map_err(directory_error)?;
    let fetch_request = serde_json::from_slice(&fetch_request).map_err(|why| directory_error(why.into()))?;
    let outcome =
        serde_json::to_vec(&refresh(context, &fetch_request).await?).map_err(|why| directory_error(why.into()))?;
    std::fs::write(directory.join(ImageFetchOrder::OUTCOME_FILE), outcome).map_err(directory_error)
}

async fn refresh(context: &Context, fetch_request: &ImageFetchOrder) -> Result<ImageRefreshOutcome, Failure> {
    let published = match &fetch_request.checksum_url {
        Some(list) => Some(published_checksum(list.expose(), fetch_request.url.expose()).await?),
        None => None,
    };
    let checksum = published.as_ref().map(|it| format!("{}:{}", it.name, it.hex));
    if checksum.is_some() && checksum == fetch_request.known_checksum {
        return Ok(ImageRefreshOutcome::Unchanged);
    }
    let file = ImageFile::open(context, Path::new(fetch_request.url.expose()), None, published.as_ref()).await?;
    // Any response passes for a raw image, and would displace a good version.
    if published.is_none() && file.format == ImageFormat::Raw && !file.has_whole_sectors() {
        return Err(Failure::Local(format!(
            "the download has {} bytes, which are no whole sectors, so it is truncated or not an image; check the URL",
            file.size_bytes()
        )));
    }
    let checksum = checksum.map_or_else(|| file.sha256().map(|hex| format!("sha256:{hex}")), Ok)?;
    if fetch_request.known_checksum.as_ref() == Some(&checksum) {
        return Ok(ImageRefreshOutcome::Unchanged);
    }
    let body = DiskCreate {
        id: Some(ChosenId(fetch_request.disk.0)),
        name: format!("refresh-{}", fetch_request.disk),
        storage: Some(fetch_request.domain.to_string()),
        upload: Some(Image { format: file.format, bytes: file.size_bytes(), sha256: None }),
        ..DiskCreate::default()
    };
    let created = context.client.call(routes::disks_create(&body)).await?;
    file.send(context, &created).await?;
    Ok(ImageRefreshOutcome::Uploaded { checksum })
}

async fn published_checksum(list_url: &str, image_url: &str) -> Result<Checksum, Failure> {
    let failed = |why: String| Failure::Local(format!("cannot read the checksum list: {why}"));
    let parse = |url: &str| Url::parse(url).map_err(|why| failed(format!("a URL is invalid: {why}")));
    let (list, image) = (fetch::text(&parse(list_url)?).await.map_err(failed)?, parse(image_url)?);
    let file = base_name(image.path());
    find_checksum(&list, file)
        .ok_or_else(|| failed(format!("it has no SHA-256 or SHA-512 checksum of {file}; check both URLs")))
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Reads the output of `sha256sum` or `sha512sum`, with or without `--tag`, or a file with only a checksum.
fn find_checksum(list: &str, file: &str) -> Option<Checksum> {
    let parse_line = |line: &str| {
        let tagged = line.split_once(" (").and_then(|(tag, rest)| Some((tag, rest.rsplit_once(") = ")?)));
        let (name, checksum) = match tagged {
            Some((tag, (name, hex))) => (name, format!("{tag}:{hex}")),
            None => line.split_once(char::is_whitespace).map(|(hex, name)| (name, hex.to_owned()))?,
        };
        Checksum::parse(&checksum).ok().filter(|_| base_name(name.trim().trim_start_matches('*')) == file)
    };
    list.lines().find_map(parse_line).or_else(|| Checksum::parse(list).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_of_exactly_that_file_is_found() {
        let (own, other) = ("a".repeat(64), "b".repeat(64));
        for list in [
            format!("{other}  old-disk.img\n{own}  disk.img\n"),
            format!("{own} *./images/disk.img\r\n"),
            format!("# disk.img: 5 bytes\nSHA3-256 (disk.img) = {other}\nSHA256 (disk.img) = {own}\n"),
            format!("{own}\n"),
        ] {
            assert_eq!(find_checksum(&list, "disk.img").map(|it| it.hex).as_ref(), Some(&own), "{list}");
        }
        assert!(find_checksum(&format!("{other}  disk.img.xz\n"), "disk.img").is_none());
    }
}
