//! `tools/tests/ovirt/test_model.py` compares the table with the SDK's types.

use serde_json::{Value, json};

use super::{ElementHandling, FindingKind, ObjectType, ValueType, classify};
use crate::collection::COLLECTIONS;
use crate::input::Input;
use crate::wire;

#[test]
fn the_table_has_the_type_of_every_collection() {
    for collection in COLLECTIONS.iter() {
        let object_type = ObjectType::find(collection.singular).expect(collection.singular);
        for (path, row) in &object_type.rows {
            match (&row.handling, row.default_value()) {
                (ElementHandling::Nested(part), _) => assert!(ObjectType::find(part).is_some(), "{path}"),
                (ElementHandling::Stored(it), Some(default)) => assert!(it.normalize(&default).is_ok(), "{path}"),
                _ => {}
            }
        }
    }
}

#[test]
fn an_engines_vm_is_split_into_a_request_and_findings() {
    let vm = r#"<vm href="/ovirt-engine/api/vms/1" id="1"><actions><link href="x" rel="start"/></actions>
        <name>web</name><status>up</status><stateless>true</stateless><start_paused>false</start_paused>
        <cpu><architecture>x86_64</architecture><topology><cores>2</cores></topology></cpu>
        <cpu_pinning_policy>manual</cpu_pinning_policy><io><threads>many</threads></io>
        <display><type>spice</type><monitors>1</monitors><port>5900</port><hologram>on</hologram></display></vm>"#;
    let classified = classify("vm", &wire::parse(vm.as_bytes(), "vm").unwrap());
    let (cpu, display) = (json!({"topology": {"cores": "2"}}), json!({"type": "spice", "monitors": "1"}));
    assert_eq!(classified.writable, json!({"id": "1", "name": "web", "cpu": cpu, "display": display}));
    let found: Vec<_> = classified.findings.iter().map(|it| (it.path.as_str(), it.kind)).collect();
    let unsupported = FindingKind::Rejected("Quorate does not support this value");
    let expected = [
        ("cpu_pinning_policy", unsupported),
        ("display/hologram", FindingKind::Unknown),
        ("display/type", FindingKind::Stored),
        ("io/threads", unsupported),
        ("stateless", FindingKind::Rejected("only the VMs of a pool can be stateless")),
    ];
    assert_eq!(found, expected);
}

#[test]
fn an_unread_element_is_judged_by_its_row() {
    let current = json!({"memory": 1, "placement_policy": {"hosts": {"host": [{"id": "a"}]}}});
    let fault =
        |body: Value| Input::for_type("vm", body).reject_unread(&current).err().map(|it| it.detail).unwrap_or_default();
    let as_read = json!({"nic": {"href": "/nics/1", "id": "1"}});
    assert_eq!(fault(json!({"status": "up", "usb": {"enabled": true}, "stateless": "False", "nics": as_read})), "");
    for (body, expected) in [
        (json!({"stateless": true}), "`stateless`: only the VMs of a pool"),
        (json!({"usb": {"enabeld": true}}), "`usb/enabeld` is unknown"),
        (json!({"usb/enabled": true}), "is unknown"),
        (json!({"usb": "true"}), "`usb`"),
        (json!({"memory": 2}), "`memory` in this request"),
        (json!({"nics": {"nic": {"name": "a"}}}), "`nics` is a collection"),
        (json!({"placement_policy": {"hosts": ""}}), "`placement_policy/hosts` cannot be emptied"),
    ] {
        assert!(fault(body.clone()).contains(expected), "{}", fault(body));
    }
}

#[test]
fn an_invalid_annotation_is_not_shown() {
    let pins = ValueType::parse("{pin:[{index:int,mode:a|b}]}").unwrap();
    assert_eq!(pins.decode(r#"{"pin":{"index":"1","mode":"A"}}"#), Some(json!({"pin": [{"index": 1, "mode": "a"}]})));
    for text in [r#"{"pin":{"index":"x"}}"#, r#"{"pin":{"<x>":"1"}}"#, "[1]", "{", "{}"] {
        assert_eq!(pins.decode(text), None, "{text}");
    }
}
