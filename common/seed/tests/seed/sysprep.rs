//! Generated and substituted unattend files, as an XML parser reads them.

use seed::sysprep::{SysprepValues, has_variables, is_valid_computer_name};

const AWKWARD: &str = "]]><a b='&\"'> $OrgName$ -- 서버]";

fn values() -> SysprepValues<'static> {
    SysprepValues {
        computer_name: "a-very-long-computer-name.example.com",
        password: AWKWARD,
        product_key: "AAAAA-BBBBB",
        domain: "example.com",
        domain_user: "CORP\\joiner",
        domain_password: "join",
        organizational_unit: "OU=R&D,DC=example",
        time_zone: "Korea Standard Time",
        ui_language: "ko-KR",
        ..SysprepValues::default()
    }
}

/// Each element without children, as `PATH=TEXT`. Passes and components have their names in the path.
fn settings(file: &str) -> Vec<String> {
    let document = roxmltree::Document::parse(file).expect("well-formed XML");
    let name = |node: roxmltree::Node<'_, '_>| {
        let name = node.attribute("pass").or(node.attribute("name")).unwrap_or(node.tag_name().name());
        name.trim_start_matches("Microsoft-Windows-").to_owned()
    };
    let leaves = document.descendants().filter(|node| node.is_element() && node.first_element_child().is_none());
    leaves
        .map(|leaf| {
            let mut path: Vec<String> = leaf.ancestors().filter(|it| it.parent_element().is_some()).map(name).collect();
            path.reverse();
            format!("{}={}", path.join("/"), leaf.text().unwrap_or_default())
        })
        .collect()
}

#[test]
fn each_value_is_in_its_pass_and_component() {
    let (join, accounts) = ("specialize/UnattendedJoin/Identification", "oobeSystem/Shell-Setup/UserAccounts");
    let found = settings(&values().generate_answer_file());
    for expected in [
        "specialize/Shell-Setup/ComputerName=a-very-long-com".to_owned(),
        "specialize/Shell-Setup/ProductKey=AAAAA-BBBBB".to_owned(),
        "specialize/Shell-Setup/TimeZone=Korea Standard Time".to_owned(),
        format!("{join}/Credentials/Domain=CORP"),
        format!("{join}/Credentials/Username=joiner"),
        format!("{join}/Credentials/Password=join"),
        format!("{join}/JoinDomain=example.com"),
        format!("{join}/MachineObjectOU=OU=R&D,DC=example"),
        "oobeSystem/International-Core/InputLocale=en-US".to_owned(),
        "oobeSystem/International-Core/UILanguage=ko-KR".to_owned(),
        format!("{accounts}/AdministratorPassword/Value={AWKWARD}"),
        format!("{accounts}/LocalAccounts/LocalAccount/Password/Value={AWKWARD}"),
        format!("{accounts}/LocalAccounts/LocalAccount/Name=Administrator"),
    ] {
        assert!(found.contains(&expected), "{expected} is not in {found:#?}");
    }
}

#[test]
fn unset_values_leave_no_empty_element_and_no_account() {
    let found = settings(&SysprepValues { computer_name: "*", ..SysprepValues::default() }.generate_answer_file());
    let is_unexpected = |it: &String| it.ends_with('=') || it.contains("Account") || it.contains("Join");
    assert!(!found.iter().any(is_unexpected), "{found:#?}");
}

#[test]
fn a_value_stays_text_wherever_its_variable_is() {
    let file = "<unattend><!-- $AdminPassword$ --><a>$AdminPassword$</a><b><![CDATA[<!--$AdminPassword$]>]]></b>\
                <c name='$AdminPassword$'>$DomainAdminPassword$ $JoinDomain$ $Other$</c></unattend>";
    assert!(has_variables(file) && !has_variables("<a>$Other$</a>"));
    let expected =
        [format!("a={AWKWARD}"), format!("b=<!--{AWKWARD}]>"), format!("{AWKWARD}=join example.com $Other$")];
    assert_eq!(settings(&values().substitute_variables(file)), expected);
}

#[test]
fn computer_names() {
    let valid = ["web_1", "web.example.com", "서버", "123", "", "a b", ".a"].map(is_valid_computer_name);
    assert_eq!(valid, [true, true, true, false, false, false, false]);
}

/// The target of a migration rebuilds the CD-ROM under the running guest.
#[test]
fn the_generated_file_never_changes() {
    assert_eq!(
        blake3::hash(values().generate_answer_file().as_bytes()).to_hex().as_str(),
        "ff8376ed866f32011ad44b9f1f5b68b922094bc155f53544fb98e9882633ff0f"
    );
}
