//! `--keep-tpm` of the commands that copy a VM.

use serde::Serialize;
use statemachine::Seq;
use statemachine::command::VmCopy;

use super::Context;
use crate::output;

#[derive(Serialize)]
pub struct CopyBody<'a, T> {
    #[serde(flatten)]
    pub body: &'a T,
    /// Hosts of earlier releases reject the field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keep_tpm: bool,
}

/// Reports the TPM keys of a copy that was made without `--keep-tpm`. `vm` is the copy, or the source of a template.
pub async fn warn_of_keys(context: &Context, vm: &str, seq: Seq) {
    if !context.client.vm(vm, Some(seq)).await.is_ok_and(|shown| shown.item.spec.tpm) {
        return;
    }
    let member = context.client.status().await.ok().and_then(|status| status.member);
    output::warn(match member.is_some_and(|member| member.feature_level < VmCopy::TPM_RESET_LEVEL) {
        true => "the copy shares the TPM keys of its source, because not all hosts are upgraded",
        false => {
            "the copy gets new TPM keys, so a disk that BitLocker encrypted needs its recovery key; to keep the keys, \
             copy with --keep-tpm"
        }
    });
}
