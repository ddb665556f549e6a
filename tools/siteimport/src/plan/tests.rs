//! The rules, with small inventories.

use hostd_api::site_import::{PlanResult, VmImportPhase};
use ovirt::Tree;
use serde_json::{Value, json};

use super::draft::{Action, Request, VmRequests};
use super::site::{ImportMark, VmImport};
use super::*;
use crate::inventory::put;

const SOURCE: &str = "https://engine.test";
const GIB: u64 = 1 << 30;
const SUPER_USER: &str = "00000000-0000-0000-0000-000000000001";

/// One VM with a disk of 10 GiB and a NIC, and a site with one domain.
struct Case {
    source: Inventory,
    site: Vec<(&'static str, Value)>,
    marks: Vec<(String, ImportMark)>,
    imports: Vec<(&'static str, VmImportPhase)>,
    previous: SiteImportPlan,
}

struct Planned(SiteImportPlan, Vec<Draft>);

impl Case {
    fn new() -> Case {
        let owner = json!({"data_center": {"id": "here"}});
        let site = vec![
            ("data_center", json!({"id": "here", "name": "Default"})),
            ("storage_domain", json!({"id": "one", "name": "one", "type": "data", "data_centers": owner})),
        ];
        let previous = initial_plan(SOURCE);
        let mut case = Case { source: Inventory::default(), site, marks: Vec::new(), imports: Vec::new(), previous };
        case.add("datacenters", json!({"id": "dc", "name": "Default"}));
        case.add("clusters", json!({"id": "c", "name": "prod", "data_center": {"id": "dc"}}));
        case.add("storagedomains", json!({"id": "sd", "name": "nfs", "type": "data"}));
        case.add("networks", json!({"id": "n", "name": "web", "vlan": {"id": "10"}}));
        case.add("networkfilters", json!({"id": "mac", "name": "vdsm-no-mac-spoofing"}));
        case.add(
            "vnicprofiles",
            json!({"id": "p", "name": "web", "network": {"id": "n"}, "network_filter": {"id": "mac"}}),
        );
        case.add("vms", json!({"id": "v", "name": "db", "cluster": {"id": "c"}, "memory": GIB.to_string()}));
        case.add("vms/v/nics", json!({"id": "nic", "name": "nic1", "linked": "true", "vnic_profile": {"id": "p"}}));
        case.add("vms/v/diskattachments", json!({"id": "d", "interface": "virtio"}));
        let disk = json!({
            "id": "d", "name": "root", "format": "cow", "backup": "none", "provisioned_size": (20 * GIB).to_string(),
            "actual_size": (10 * GIB).to_string(), "storage_domains": {"storage_domain": {"id": "sd"}},
        });
        case.add("disks", disk);
        case
    }

    fn add(&mut self, path: &str, item: Value) {
        self.source.insert(path.to_owned(), [self.source.list(path), &[item]].concat());
    }

    /// Changes the first item.
    fn set(&mut self, collection: &str, path: &str, value: impl Into<Value>) {
        put(&mut self.source.collections.get_mut(collection).unwrap()[0], path, value);
    }

    fn grant(&mut self, object: &str, id: &str) {
        if self.source.list("users").is_empty() {
            self.add("users", json!({"id": "u", "user_name": "ann@internal-authz"}));
            self.add("roles", json!({"id": SUPER_USER, "name": "SuperUser", "mutable": "false"}));
        }
        self.add(&format!("{object}permissions"), json!({"id": id, "role": {"id": SUPER_USER}, "user": {"id": "u"}}));
    }

    fn plan(&self) -> Planned {
        let mut site = TargetSite { marks: self.marks.iter().cloned().collect(), ..Default::default() };
        self.site.iter().for_each(|(kind, it)| site.objects.entry(kind).or_default().push(it.clone()));
        for (vm, phase) in &self.imports {
            let import =
                VmImport { source: SOURCE.into(), name: (*vm).into(), phase: *phase, disks: ["d".into()].into() };
            site.imports.insert((*vm).into(), import);
        }
        let (plan, drafts) = draft_all(&self.source, site, &self.previous, &|tracks| vec![format!("tracks: {tracks}")]);
        Planned(SiteImportPlan { objects: drafts.iter().map(|it| it.object.clone()).collect(), ..plan }, drafts)
    }

    fn map(&mut self, id: &str, target: &str) {
        self.previous = self.plan().0;
        self.previous.mappings.iter_mut().find(|it| it.id == id).unwrap().target = target.to_owned();
    }
}

impl Planned {
    fn draft(&self, id: &str) -> &Draft {
        self.1.iter().find(|it| it.object.id == id).unwrap()
    }

    fn is_dropped(&self, id: &str) -> bool {
        self.draft(id).object.result == PlanResult::Dropped
    }

    fn note(&self, id: &str, element: &str) -> Option<PlanResult> {
        self.draft(id).object.notes.iter().find(|it| it.element == element).map(|it| it.result)
    }

    fn vm(&self) -> &VmRequests {
        let Action::WriteVm(vm) = &self.draft("v").action else { panic!("{:?}", self.draft("v").object) };
        vm
    }

    fn nic(&self) -> &Value {
        let Request::Replace { items, .. } = &self.vm().devices[0] else { panic!() };
        &items[0]
    }
}

#[test]
fn a_rejected_value_becomes_the_nearest_one_with_a_note() {
    let mut case = Case::new();
    case.set("clusters", "bios_type", "q35_ovmf");
    case.set("vms", "bios/type", "cluster_default");
    case.set("vms", "memory_policy/guaranteed", (2 * GIB).to_string());
    case.set("vms/v/diskattachments", "interface", "spapr_vscsi");
    case.set("vms", "initialization/host_name", "db_1");
    let planned = case.plan();
    assert_eq!(planned.vm().body.text("bios/type"), "q35_ovmf");
    assert_eq!(planned.vm().body.text("memory_policy/guaranteed"), GIB.to_string());
    assert_eq!(planned.vm().disks[0].1["interface"], "virtio_scsi");
    assert_eq!(planned.vm().body.text("initialization/host_name"), "db-1");
    for element in ["first_boot", "bios/type", "memory_policy/guaranteed", "disks/root/interface"] {
        assert_eq!(planned.note("v", element), Some(PlanResult::Changed), "{element}");
    }
    assert_eq!(planned.note("v", "uefi_variables"), Some(PlanResult::Dropped));
}

#[test]
fn unknown_elements_and_unread_collections_are_listed_without_secrets() {
    let mut case = Case::new();
    case.set("vms", "novelty", "hunter2");
    case.set("vms", "os/cmdline", "password=hunter2");
    case.set("vms", "initialization/root_password", "hunter2");
    case.source.read_errors.insert("bookmarks".into(), "denied".into());
    let planned = case.plan();
    for element in ["novelty", "os/cmdline", "initialization/root_password"] {
        assert_eq!(planned.note("v", element), Some(PlanResult::Dropped), "{element}");
    }
    assert!(planned.is_dropped("bookmarks"));
    assert!(!write_plan(&planned.0).contains("hunter2"));
}

#[test]
fn a_vm_whose_devices_are_unknown_is_dropped() {
    for path in ["vms/v/diskattachments", "vms/v/nics", "disks"] {
        let mut case = Case::new();
        case.source.collections.remove(path);
        assert!(case.plan().is_dropped("v"), "{path}");
    }
}

#[test]
fn the_downtime_depends_on_whether_changes_are_tracked() {
    let mut case = Case::new();
    assert_eq!(case.plan().draft("v").object.downtime_s, Some(10 + 103));
    case.previous.enable_incremental_backup = true;
    let planned = case.plan();
    assert_eq!(planned.draft("v").object.downtime_s, Some(10 + 2));
    assert_eq!(planned.draft("v").object.source_changes, ["tracks: true"]);
    case.set("disks", "format", "raw");
    assert_eq!(case.plan().draft("v").object.downtime_s, Some(10 + 103));
    assert!(!case.plan().vm().enables_tracking);
}

#[test]
fn a_nic_reaches_no_more_than_on_the_source() {
    assert_eq!(Case::new().plan().nic()["linked"], "true");
    let mut case = Case::new();
    case.set("networkfilters", "name", "clean-traffic");
    assert_eq!(case.plan().nic()["linked"], "false");
    let mut case = Case::new();
    case.set("networks", "port_isolation", "true");
    assert_eq!(case.plan().nic()["linked"], "true");
    case.site.push(("network", json!({"id": "local", "name": "web", "vlan": {"id": "10"}})));
    assert_eq!(case.plan().nic()["linked"], "false");
    let mut case = Case::new();
    case.set("networks", "vlan", Value::Null);
    case.set("networks", "name", "ovirtmgmt");
    assert!(case.plan().is_dropped("n"));
    assert_eq!(case.plan().nic()["vnic_profile"], "");
}

#[test]
fn networks_are_not_merged_by_their_names_alone() {
    let mut case = Case::new();
    case.site.push(("network", json!({"id": "local", "name": "web", "vlan": {"id": "99"}})));
    case.add("networks", json!({"id": "n2", "name": "Web", "vlan": {"id": "10"}}));
    let planned = case.plan();
    let targets: Vec<_> =
        planned.0.mappings.iter().filter(|it| it.kind == "network").map(|it| it.target.to_lowercase()).collect();
    assert!(targets[0] != targets[1] && !targets.contains(&"web".to_owned()), "{targets:?}");
    assert!(planned.is_dropped("n") != planned.is_dropped("n2"), "one VLAN on one uplink is one segment");
}

#[test]
fn a_profile_is_not_merged_with_one_that_has_no_filter() {
    let mut case = Case::new();
    case.site.push(("network", json!({"id": "local", "name": "web", "vlan": {"id": "10"}})));
    case.site.push(("vnic_profile", json!({"id": "open", "name": "web", "_scope": "local"})));
    let planned = case.plan();
    let Action::Create(creation) = &planned.draft("p").action else { panic!() };
    assert!(creation.existing_id.is_none() && creation.body["name"] != "web");
}

fn case_with_lun(unit: Value) -> Case {
    let mut case = Case::new();
    case.set("disks", "lun_storage", json!({"id": "3600", "logical_units": {"logical_unit": [unit]}}));
    case
}

#[test]
fn a_direct_lun_is_attached_and_never_copied() {
    let planned = case_with_lun(json!({"id": "3600"})).plan();
    let [lun] = &planned.vm().luns[..] else { panic!("{:?}", planned.vm()) };
    assert_eq!((&*lun.wwid, lun.disk.id(), lun.attachment.text("disk/id")), ("3600", "d", "d"));
    assert!(planned.vm().disks.is_empty() && !planned.draft("v").object.skip);
    assert_eq!(planned.draft("v").object.copy_bytes, Some(0));
}

#[test]
fn a_direct_lun_gets_its_connection_in_a_manual_step_unless_it_uses_fibre_channel() {
    let has_step = |planned: &Planned| planned.0.manual_steps.iter().any(|it| it.contains("quorate lun set 3600"));
    // No engine reports the CHAP user, and a recent one lists no target either.
    for unit in [json!({"id": "3600"}), json!({"id": "3600", "address": "192.0.2.7", "target": "iqn.a"})] {
        let planned = case_with_lun(unit).plan();
        assert_eq!(planned.vm().luns[0].disk["lun_storage"]["logical_units"]["logical_unit"], json!([{"id": "3600"}]));
        assert!(has_step(&planned), "{:?}", planned.0.manual_steps);
    }
    let mut case = case_with_lun(json!({"id": "3600"}));
    case.set("disks", "lun_storage/type", "fcp");
    assert!(!has_step(&case.plan()));
}

#[test]
fn a_direct_lun_keeps_its_position_among_the_images() {
    let mut case = Case::new();
    for (id, bootable) in [("spare", "false"), ("system", "true")] {
        case.add("disks", json!({"id": id, "name": id, "lun_storage": {"id": format!("3600{id}")}}));
        case.add("vms/v/diskattachments", json!({"id": id, "interface": "virtio", "bootable": bootable}));
    }
    // `add` has counted the earlier attachments again.
    case.source.attachment_counts.clear();
    let planned = case.plan();
    let order: Vec<_> = planned.vm().attachments().into_iter().map(|(disk, _)| disk.id()).collect();
    assert_eq!(order, ["system", "d", "spare"]);
}

#[test]
fn a_direct_lun_that_this_site_has_as_another_disk_drops_its_vm() {
    let mut case = case_with_lun(json!({"id": "3600"}));
    case.site.push(("disk", json!({"id": "other", "name": "other", "lun_storage": {"id": "3600"}})));
    assert_eq!(case.plan().draft("v").object.result, PlanResult::Dropped);
}

#[test]
fn a_direct_lun_with_scsi_passthrough_skips_its_vm_until_the_operator_has_seen_it() {
    let mut case = case_with_lun(json!({"id": "3600"}));
    case.previous = case.plan().0;
    case.set("disks", "sgio", "unfiltered");
    case.previous = case.plan().0;
    let vm = case.previous.objects.iter_mut().find(|it| it.id == "v").unwrap();
    assert!(std::mem::take(&mut vm.skip));
    assert!(!case.plan().draft("v").object.skip);
}

#[test]
fn unrelated_vms_and_disks_are_never_written() {
    let others = [
        ("vm", json!({"id": "v", "name": "x"})),
        ("vm", json!({"id": "x", "name": "DB"})),
        ("disk", json!({"id": "d"})),
    ];
    for other in others {
        let mut case = Case::new();
        case.site.push(other.clone());
        assert!(case.plan().is_dropped("v"), "{other:?}");
    }
    let mut case = Case::new();
    case.site.extend([("vm", json!({"id": "v", "name": "db"})), ("disk", json!({"id": "d"}))]);
    case.imports = vec![("v", VmImportPhase::Copying)];
    assert_eq!(case.plan().vm().disks.len(), 1);
    case.imports.push(("moved", VmImportPhase::Moved));
    assert!(case.plan().is_dropped("v"));
    case.imports = vec![("v", VmImportPhase::CuttingOver)];
    assert!(matches!(case.plan().draft("v").action, Action::LeaveUnchanged));
}

#[test]
fn an_object_with_the_same_name_is_noted_unless_the_import_has_created_it() {
    let mut case = Case::new();
    let before = case.plan().draft("c").object.clone();
    case.site.push(("cluster", json!({"id": "native", "name": "prod", "data_center": {"id": "here"}})));
    assert_eq!(case.plan().note("c", ""), Some(PlanResult::Changed));
    case.marks =
        vec![(ImportMark::key("https://other.test", "cluster", "c"), ImportMark::Creating { name: "prod".into() })];
    assert_eq!(case.plan().note("c", ""), Some(PlanResult::Changed));
    case.marks[0].0 = ImportMark::key(SOURCE, "cluster", "c");
    assert_eq!(case.plan().draft("c").object, before);
}

#[test]
fn an_inherited_permission_is_granted_once_on_its_own_object() {
    let mut case = Case::new();
    case.grant("vms/v/", "g");
    case.grant("clusters/c/", "g");
    let planned = case.plan();
    let requests: Vec<_> =
        planned.1.iter().filter(|it| it.object.kind == "permission").flat_map(|it| &it.requests).collect();
    assert!(matches!(requests[..], [Request::Add { path, .. }] if path.starts_with("clusters/")), "{requests:?}");
}

#[test]
fn a_permission_covers_no_more_than_on_the_source() {
    let mut case = Case::new();
    case.grant("", "system");
    case.grant("clusters/c/", "cluster");
    assert!(!case.plan().draft("system").object.skip);
    case.site.push(("vm", json!({"id": "x", "name": "unrelated"})));
    assert!(case.plan().draft("system").object.skip && !case.plan().draft("cluster").object.skip);
    case.add("clusters", json!({"id": "c2", "name": "test", "data_center": {"id": "dc"}}));
    assert!(!case.plan().is_dropped("cluster"));
    case.map("c2", "prod");
    assert!(case.plan().is_dropped("cluster"));
}

#[test]
fn a_user_role_that_would_show_more_is_skipped() {
    let mut case = Case::new();
    case.grant("", "admin");
    let (user, creator) = ("00000000-0000-0000-0001-000000000001", "def0000a-0000-0000-0000-def00000000d");
    for (id, name) in [(user, "UserRole"), (creator, "VmCreator")] {
        case.add("roles", json!({"id": id, "name": name, "mutable": "false", "administrative": "false"}));
    }
    case.add("users", json!({"id": "b", "user_name": "bob@internal-authz"}));
    let grants = [("", "system", user), ("clusters/c/", "user", user), ("clusters/c/", "creator", creator)];
    for (object, id, role) in grants {
        case.add(&format!("{object}permissions"), json!({"id": id, "role": {"id": role}, "user": {"id": "b"}}));
    }
    let planned = case.plan();
    let skipped = ["admin", "system", "user", "creator"].map(|id| planned.draft(id).object.skip);
    assert_eq!(skipped, [false, true, false, true]);
}

#[test]
fn missing_space_and_domains_are_manual_steps() {
    let mut case = Case::new();
    let has_step = |case: &Case, text: &str| case.plan().0.manual_steps.iter().any(|it| it.starts_with(text));
    case.site[1].1["available"] = (10 * GIB).to_string().into();
    assert!(!has_step(&case, "Extend"));
    case.set("disks", "sparse", "false");
    assert!(has_step(&case, "Extend storage domain one"));
    case.map("sd", "absent");
    assert!(has_step(&case, "Map storage domain nfs") && case.plan().is_dropped("v"));
}

#[test]
fn a_plan_is_read_as_editors_save_it() {
    let plan = Case::new().plan().0;
    let (yaml, json) = (write_plan(&plan), serde_json::to_string_pretty(&plan).unwrap().replace("  ", "\t"));
    let utf16 = format!("\u{feff}{yaml}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [format!("\u{feff}{}", yaml.replace('\n', "\r\n")).into_bytes(), json.into_bytes(), utf16] {
        assert_eq!(read_plan(&bytes).unwrap(), plan);
    }
    let line = 1 + yaml.lines().position(|it| it.contains("skip: false")).unwrap();
    let error = read_plan(yaml.replacen("skip: false", "skipp: true", 1).as_bytes()).unwrap_err().to_string();
    assert!(error.contains("skipp") && error.contains(&format!("line {line}")), "{error}");
    assert!(read_plan(&[b'a'; 5000]).unwrap_err().to_string().len() < 2000);
    assert!(read_plan(yaml.replace("assumed_rate_mib: 100", "assumed_rate_mib: 0").as_bytes()).is_err());
}
