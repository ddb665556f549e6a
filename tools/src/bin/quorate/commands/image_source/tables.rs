//! The table of image sources.

use hostd_api::read::List;
use hostd_api::storage::ImageSourceView;
use jiff::Timestamp;

use crate::output::{Table, Tabular, format_interval, or_dash, relative_time};

impl Tabular for List<ImageSourceView> {
    fn to_table(&self) -> Table {
        let header = ["NAME", "VERSIONS", "CHECKED", "INTERVAL", "KEEP", "STORAGE", "URL", "CHECKSUMS", "STATUS"];
        let mut table = Table::with_header(&header);
        for source in &self.items {
            let versions: Vec<_> = source.versions.iter().map(|version| version.number.to_string()).collect();
            let status = match &source.failure {
                _ if source.is_refreshing => "refreshing".to_owned(),
                Some(why) => format!("failed: {why}"),
                None => "ok".to_owned(),
            };
            table.row(vec![
                source.name.clone(),
                or_dash((!versions.is_empty()).then(|| versions.join(", "))),
                or_dash(source.checked.map(|at| relative_time(at, Timestamp::now()))),
                format_interval(source.every_minutes),
                source.keep.to_string(),
                source.storage.clone(),
                source.url.clone(),
                or_dash(source.checksum_url.as_ref()),
                status,
            ]);
        }
        table
    }
}
