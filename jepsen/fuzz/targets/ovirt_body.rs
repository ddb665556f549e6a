//! Fuzzes the XML and JSON request bodies of oVirt's API, and the writers of both formats.
#![no_main]

use fuzz::write_accepted_samples;
use libfuzzer_sys::fuzz_target;
use ovirt::fuzzing::{check_unchanged, read_vm, write_vm};
use ovirt::{Fault, Format};
use serde_json::{Value, json};

const SAMPLES: [&str; 3] = [
    "<?xml version='1.0'?>\n<vm id='1' xmlns:x='urn:x'>\n<comment></comment>\n<memory>2</memory>\n\
     <name>&lt;&amp;&#13;<![CDATA[<]]><!-- a --></name>\n<cpu x:a='1'>\n<name>a</name>\n</cpu>\n</vm>",
    "<vm>\n<usages>\n<usage>vm</usage>\n<usage>gluster</usage>\n</usages>\n<usb><enabled>false</enabled></usb>\n\
     <host href='/ovirt-engine/api/hosts/11111111-2222-4333-8444-555555555555'/>\n</vm>",
    "{\"id\":\"1\",\n\"cpu\":{\"name\":\"a\"},\n\"name\":\"<&\\u0001\",\n\"usages\":{\"usage\":[\"vm\",null]},\n\
     \"usb\":{\"enabled\":false},\n\"time\":1795168800123}",
];

fuzz::mutate_text!();

fuzz_target!(init: write_accepted_samples(&SAMPLES, check), |data: &[u8]| {
    check(data);
});

fn check(body: &[u8]) -> bool {
    let Ok(tree) = read_vm(body).inspect_err(check_fault) else { return false };
    assert!(tree.is_object(), "handlers add the parameters to the tree as members");
    assert!(tree.to_string().len() <= 2 + 8 * body.len(), "nothing is expanded");
    let current = json!({"id": "1", "memory": 2, "usb": {"enabled": false}, "usages": {"usage": ["vm"]}});
    check_unchanged(tree.clone(), &current).unwrap_or_else(|fault| check_fault(&fault));
    assert_eq!(check_unchanged(tree.clone(), &tree), Ok(()), "an object can be sent back");

    // The names in a response are constants, but its values come from requests.
    let text = concat_strings(&tree);
    let is_xml = |it: char| !matches!(it, '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}') || "\t\n\r".contains(it);
    for (format, expected) in [(Format::Json, &text), (Format::Xml, &text.replace(|it| !is_xml(it), "\u{fffd}"))] {
        // The reader limits equals signs, which a JSON body may have in any number.
        if text.matches('=').count() < 4000 {
            let response = write_vm(&json!({"name": text}), format);
            assert_eq!(read_vm(response.as_bytes()), Ok(json!({"name": expected})));
        }
    }
    true
}

fn concat_strings(tree: &Value) -> String {
    match tree {
        Value::Array(items) => items.iter().map(concat_strings).collect(),
        Value::Object(members) => members.values().map(concat_strings).collect(),
        other => other.as_str().unwrap_or_default().to_owned(),
    }
}

fn check_fault(fault: &Fault) {
    assert!([400, 413].contains(&fault.status) && fault.detail.chars().count() <= 1024, "{fault:?}");
}
