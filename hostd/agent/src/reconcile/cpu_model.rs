//! The CPU models that this host can offer to guests, as `vmm processor` reports them.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};

use statemachine::state::{CpuModel, HostProcessor};
use thiserror::Error;

use crate::text;

#[derive(Debug, Error)]
pub(crate) enum CpuDetectionError {
    #[error("cannot run `{program} processor`: {source}")]
    Run {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("`{program} processor` failed with {status}: {stderr}")]
    Failed { program: String, status: String, stderr: String },
    #[error("cannot parse the output of `{program} processor`: {source}")]
    InvalidOutput {
        program: String,
        #[source]
        source: serde_json::Error,
    },
}

/// Runs the VMM, which queries KVM. Blocking.
pub(crate) fn detect(vmm: &Path) -> Result<HostProcessor, CpuDetectionError> {
    let program = || vmm.display().to_string();
    let output = Command::new(vmm).arg("processor").stdin(Stdio::null()).output();
    let output = output.map_err(|source| CpuDetectionError::Run { program: program(), source })?;
    if !output.status.success() {
        let message = text::detail(&String::from_utf8_lossy(&output.stderr));
        return Err(CpuDetectionError::Failed {
            program: program(),
            status: output.status.to_string(),
            stderr: message,
        });
    }
    let report = serde_json::from_slice(&output.stdout);
    Ok(convert_report(report.map_err(|source| CpuDetectionError::InvalidOutput { program: program(), source })?))
}

/// Converts a CPU model to the VMM's type. A cluster model that was unresolved when the guest got its permit becomes
/// the host model.
pub(crate) fn to_vmm_model(model: CpuModel) -> vmm_control::CpuModel {
    use vmm_control::CpuModel as VmmModel;
    match model {
        CpuModel::Cluster | CpuModel::Host => VmmModel::Host,
        CpuModel::HostNested => VmmModel::HostNested,
        CpuModel::V2 => VmmModel::X86_64V2,
        CpuModel::V2R2 => VmmModel::X86_64V2R2,
        CpuModel::V2R3 => VmmModel::X86_64V2R3,
        CpuModel::V2R4 => VmmModel::X86_64V2R4,
        CpuModel::V3 => VmmModel::X86_64V3,
        CpuModel::V3R2 => VmmModel::X86_64V3R2,
        CpuModel::V3R3 => VmmModel::X86_64V3R3,
        CpuModel::V3R4 => VmmModel::X86_64V3R4,
        CpuModel::V3R5 => VmmModel::X86_64V3R5,
        CpuModel::V3R6 => VmmModel::X86_64V3R6,
        CpuModel::V3R7 => VmmModel::X86_64V3R7,
        CpuModel::V4 => VmmModel::X86_64V4,
        CpuModel::V4R6 => VmmModel::X86_64V4R6,
        CpuModel::V4R7 => VmmModel::X86_64V4R7,
    }
}

/// Converts the VMM's report to the form that the log stores.
fn convert_report(report: vmm_control::HostProcessor) -> HostProcessor {
    let models = CpuModel::ALL.into_iter().filter(|model| model.is_host_dependent());
    let sanitize = |text: &str| text::one_line(text, HostProcessor::MAX_TEXT_BYTES);
    HostProcessor {
        vendor: sanitize(&report.vendor),
        model_name: sanitize(&report.model_name),
        models: models.filter(|model| report.models.contains(&to_vmm_model(*model))).collect(),
        fingerprint: sanitize(&report.fingerprint),
        tsc_khz: report.tsc_khz,
        scales_tsc: report.has_tsc_scaling,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn vmm(script: &str) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("vmm");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        (dir, path)
    }

    #[test]
    fn the_vmm_report_is_converted_for_the_log() {
        let report = r#"{"vendor":"AuthenticAMD","model_name":"A","models":["host","x86-64-v2"],"fingerprint":"ab",
            "tsc_khz":2000000,"scales_tsc":true,"missing":{"x86-64-v3":["avx2"]},"huge_pages":{"mib2":4}}"#;
        let (_dir, path) = vmm(&format!("[ \"$1\" = processor ] && cat <<'END'\n{report}\nEND"));
        let processor = detect(&path).unwrap();
        assert_eq!((processor.models.as_slice(), processor.tsc_khz), ([CpuModel::V2].as_slice(), 2_000_000));
    }

    #[test]
    fn model_names_match_those_of_the_vmm() {
        for model in CpuModel::ALL.into_iter().filter(|model| *model != CpuModel::Cluster) {
            assert_eq!(to_vmm_model(model).as_str(), model.name());
        }
    }

    #[test]
    fn a_failed_query_reports_its_cause() {
        let (_dir, path) = vmm("echo no KVM >&2; exit 3");
        assert!(detect(&path).unwrap_err().to_string().contains("no KVM"));
        let (_dir, path) = vmm("echo nonsense");
        assert!(matches!(detect(&path), Err(CpuDetectionError::InvalidOutput { .. })));
        assert!(matches!(detect(Path::new("/nowhere/vmm")), Err(CpuDetectionError::Run { .. })));
    }
}
