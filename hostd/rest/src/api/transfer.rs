//! `/v1/imports/preview` and `/v1/vms/{vm}/ovf`.

use axum::body::{Body, to_bytes};
use hostd_api::problem::Code;
use hostd_api::transfer::{DEFINITION_MAX_BYTES, ImportPreview};

use super::extract::decode;
use super::failure::Failure;
use super::route::routes;
use crate::operations::Requester;
use crate::operations::transfer::{self, Importer};

/// Enough for the largest definition in base64, and the options.
const PREVIEW_MAX_BYTES: usize = DEFINITION_MAX_BYTES / 2 * 3;

routes! {
    tag: "vms";

    /// Converts another product's VM definition, as `quorate import --upload --show` does. Nothing is changed.
    [CheckedByOperation]
    imports_preview_preview_import(requester, request: UnreadBody)
        => preview_import(requester, request.into_body()).await?;

    /// The envelope and the list of files for the OVA of a VM. The client downloads the disks from a snapshot.
    [CheckedByOperation]
    vms_ovf_export_ovf(requester, vm: Path("The name or the ID"))
        => transfer::ovf_package(&requester, &vm).await?;
}

async fn preview_import(requester: Requester, body: Body) -> Result<ImportPreview, Failure> {
    let importer = Importer::authorize(requester)?;
    let json = to_bytes(body, PREVIEW_MAX_BYTES).await.map_err(|_| {
        Failure::new(Code::BodyTooLarge, format!("the body is incomplete, or has more than {PREVIEW_MAX_BYTES} bytes"))
    })?;
    Ok(importer.preview(decode(&json)?).await?)
}
