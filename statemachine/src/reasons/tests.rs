use std::collections::{BTreeMap, BTreeSet};

use super::*;

fn codes(text: &str) -> Vec<String> {
    params(text).into_iter().filter(|(key, _)| key.ends_with(".code")).map(|(_, code)| code).collect()
}

/// Fills each template, with `user_text` for its `Text` parameters, and parses the result.
fn assert_round_trips(user_text: &str) {
    for (definition, template) in definitions().flat_map(|it| it.templates().map(move |template| (it, template))) {
        let mut text = template.to_owned();
        let mut expected = BTreeMap::from([("why.code".to_owned(), definition.code())]);
        for (name, kind) in definition.parameters {
            let value = match kind {
                ParameterKind::Word => format!("{name}1"),
                ParameterKind::Text => format!("{user_text:?}"),
                ParameterKind::Reason | ParameterKind::Cause => {
                    expected.insert(format!("why.{name}.code"), "no-watchdog".to_owned());
                    NO_WATCHDOG.to_owned()
                }
            };
            text = text.replace(&format!("{{{name}}}"), &value);
            expected.insert(format!("why.{name}"), value);
        }
        expected.insert("why".to_owned(), text.clone());
        assert_eq!(params(&text), expected);
    }
}

#[test]
fn every_reason_is_recovered_from_its_text() {
    assert_round_trips("웹 서버");
}

#[test]
fn an_earlier_wording_keeps_its_code() {
    for (name, _) in earlier_wordings::EARLIER_WORDINGS {
        assert!(definitions().any(|it| it.name == *name), "{name}");
    }
    assert_eq!(codes("it is not replicated; see `quorate standby status`"), ["vm-not-replicated"]);
}

#[test]
fn quoted_text_of_a_user_does_not_change_the_code() {
    assert_round_trips(&format!("a\"; {VM_SUSPENDING}; n1: {HOST_IN_MAINTENANCE}\\"));
    assert_round_trips(&path_not_absolute(&"it's'"));
    assert_eq!(codes(&vm_name_character(&"'\"'")), ["vm-name-character"]);
}

#[test]
fn codes_are_unique_and_no_name_is_reserved() {
    let mut codes = BTreeSet::from(["list".to_owned()]);
    for definition in definitions() {
        assert!(codes.insert(definition.code()), "{}", definition.name);
        assert!(definition.parameters.iter().all(|(name, _)| *name != "code"), "{}", definition.name);
    }
}

#[test]
fn a_reason_inside_an_unknown_clause_has_no_code() {
    for text in [format!("it was {HOST_IN_MAINTENANCE}"), format!("{HOST_IN_MAINTENANCE} mode"), String::new()] {
        assert_eq!(params(&text).len(), 1, "{text}");
    }
}

#[test]
fn a_list_keeps_its_unknown_clauses() {
    let text = format!("n1: {}; n2: EIO; {}", network_failed(&"lab", &UPLINK_DOWN), more_hosts(&3));
    assert_eq!(codes(&text), ["with-subject", "network-failed", "uplink-down", "more-hosts", "list"]);
    assert_eq!(params(&text)["why.1"], "n2: EIO");
}

#[test]
fn reasons_that_are_joined_by_commas_are_recovered() {
    let nic = nic_blocked(&pair(&nic_on_network(&"web", &"net0", &"lab"), &"192.0.2.7"), &NIC_LINK_DOWN);
    assert_eq!(codes(&nic), ["nic-blocked", "pair", "nic-on-network", "nic-link-down"]);
    let devices = pair(&fence_device_reported_off(&"a"), &fence_device_unverified(&"b"));
    assert_eq!(
        codes(&no_verified_fence_device(&devices, &CORRECT_FENCE_DEVICE)),
        [
            "correct-fence-device",
            "no-verified-fence-device",
            "pair",
            "fence-device-reported-off",
            "fence-device-unverified"
        ]
    );
}

#[test]
fn nesting_is_bounded() {
    assert_eq!(params(&format!("{}{NO_WATCHDOG}", "a: ".repeat(200))).len(), 1);
}

#[test]
fn unquoted_parameters_may_contain_spaces() {
    assert_eq!(codes(&job_in_progress(&72, &"live restore b")), ["job-in-progress"]);
    assert_eq!(codes(&disk_cannot_shrink(&"2 GiB")), ["disk-cannot-shrink"]);
    assert_eq!(codes("on n1: No space left on device"), ["failed-on-host"]);
    let kvm = kvm_unavailable(&"/dev/kvm", &"No such file or directory (os error 2)");
    assert_eq!(codes(&with_subject(&"n1", &kvm)), ["with-subject", "kvm-unavailable"]);
}
