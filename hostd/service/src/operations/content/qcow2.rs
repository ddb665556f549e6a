//! The download of a disk as a qcow2 file.

use std::io;
use std::ops::Range;

use futures::Stream;
use hostd_api::Problem;
use hostd_api::storage::Qcow2Info;
use storage::qcow2_export::Qcow2Export;

use super::{Download, run_on_thread, storage_problem};

const LAYOUT_HEX_DIGITS: usize = 16;

pub struct Qcow2Download {
    download: Download,
    export: Qcow2Export,
}

impl Download {
    pub async fn into_qcow2(self) -> Result<Qcow2Download, Problem> {
        let (volumes, fold) = (self.source.host.storage.volumes.clone(), self.source.fold.clone());
        let (top, bytes) = (self.version.chain[0], self.version.size_bytes);
        let export = run_on_thread(move || Qcow2Export::open(&volumes.chain(&fold.state, top)?, bytes)).await;
        Ok(Qcow2Download { download: self, export: export.map_err(storage_problem)? })
    }
}

impl Qcow2Download {
    pub fn info(&self) -> Qcow2Info {
        let (content, layout) = (self.download.etag().trim_matches('"'), self.export.layout_hash().to_hex());
        Qcow2Info { bytes: self.export.file_bytes(), etag: format!("\"{content}-{}\"", &layout[..LAYOUT_HEX_DIGITS]) }
    }

    /// Like [`Download::read`], for a range of the file.
    pub async fn read(self, byte_range: Range<u64>) -> Result<impl Stream<Item = io::Result<Vec<u8>>> + Send, Problem> {
        let Qcow2Download { download, export } = self;
        download.stream(move |_, emit| export.read(byte_range, emit)).await
    }
}
