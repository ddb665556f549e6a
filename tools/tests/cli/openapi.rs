//! Checks the OpenAPI document with a third-party validator.

use serde_json::Value;

use crate::site::TestDir;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[test]
fn openapi_spec_validator_accepts_the_description() {
    let dir = TestDir::new();
    let _host = dir.site("n1");
    dir.sh("curl -sSf --unix-socket n1/run/hostd.sock -o openapi.json http://host/v1/openapi.json");
    let file = dir.path("openapi.json");
    let validate = format!("need_openapi_spec_validator; openapi-spec-validator {}", file.display());
    let output = dir.sh(&format!("cd '{REPOSITORY}'; bash -ec '. .ci/tools.sh; {validate}'"));
    assert!(output.ends_with("openapi.json: OK"), "{output}");

    let document: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
    let parameters = document["paths"]["/v1/vms/{vm}/start"]["post"]["parameters"].as_array().unwrap();
    assert_eq!(parameters.iter().map(|it| &it["name"]).collect::<Vec<_>>(), ["vm", "Idempotency-Key"]);
}
