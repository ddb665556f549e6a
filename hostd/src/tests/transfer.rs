//! The limits and errors of the import preview. `portal/tests/transfer.test.ts` imports and exports real disks.

use axum::http::StatusCode;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hostd_api::transfer::DEFINITION_MAX_BYTES;
use serde_json::{Value, json};

use crate::test_host::{TestHost, TestResponse, problem_message};

const PROXMOX: &str =
    "name: web\nmemory: 64\nonboot: 1\nvirtio0: local:101/a.qcow2\nnet0: virtio=02:00:00:00:00:01,bridge=vmbr0,tag=7\n";

async fn preview(host: &TestHost, content: &str, mut options: Value) -> TestResponse {
    options["file_name"] = json!("101.conf");
    options["content_base64"] = json!(BASE64_STANDARD.encode(content));
    host.post("/v1/imports/preview", &options.to_string()).await
}

#[tokio::test]
async fn a_preview_maps_networks_and_reads_a_file_as_windows_saves_it() {
    let host = TestHost::with_new_site("h1").await;
    let (_, unmapped) = preview(&host, PROXMOX, json!({})).await;
    assert_eq!(unmapped["source_networks"], json!(["vmbr0.7"]), "{unmapped}");
    assert_eq!(unmapped["definition"]["spec"]["nics"], json!([]));
    let options = json!({"networks": {"vmbr0.7": "br7"}});
    let (_, mapped) = preview(&host, PROXMOX, options.clone()).await;
    let nic = &mapped["definition"]["spec"]["nics"][0];
    assert_eq!((&nic["bridge"], &nic["mac"]), (&json!("br7"), &json!("02:00:00:00:00:01")));
    assert_eq!(
        (&mapped["disks"][0]["location"], &mapped["had_autostart"]),
        (&json!("local:101/a.qcow2"), &json!(true))
    );
    assert_eq!(preview(&host, &format!("\u{feff}{}", PROXMOX.replace('\n', "\r\n")), options).await.1, mapped);
    assert_eq!(host.get("/v1/vms").await.1["items"], json!([]));
}

#[tokio::test]
async fn a_preview_accepts_a_definition_up_to_its_limit() {
    let host = TestHost::with_new_site("h1").await;
    let padded = |bytes: usize| format!("{PROXMOX}#{}", "x".repeat(bytes - PROXMOX.len() - 1));
    assert_eq!(preview(&host, &padded(DEFINITION_MAX_BYTES), json!({})).await.0, StatusCode::OK);
    let rejected = preview(&host, &padded(DEFINITION_MAX_BYTES + 1), json!({})).await;
    assert!(
        problem_message(&rejected).starts_with("cannot import 101.conf: it has more than 4194304 bytes"),
        "{rejected:?}"
    );
    assert_eq!(preview(&host, &padded(2 * DEFINITION_MAX_BYTES), json!({})).await.0, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn deeply_nested_definitions_are_rejected_without_exhausting_the_stack() {
    let host = TestHost::with_new_site("h1").await;
    for (content, cause) in [
        (format!("<domain>{}{}</domain>", "<a>".repeat(60_000), "</a>".repeat(60_000)), "more than 128 levels"),
        (format!("<domain>{}{}</domain>", "<a>".repeat(200_000), "</a>".repeat(200_000)), "too deeply nested"),
        (
            format!("apiVersion: kubevirt.io/v1\nkind: VirtualMachine\nx: {}", "[\"]\",".repeat(1 << 18)),
            "more than 128 levels",
        ),
    ] {
        let rejected = preview(&host, &content, json!({})).await;
        assert!(problem_message(&rejected).contains(cause), "{rejected:?}");
    }
}
