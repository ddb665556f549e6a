//! Roles on storage domains and templates: the cases that need several roles.

use statemachine::command::{CloneSource, Command, StorageCommand};
use statemachine::ids::{DiskId, HostId, TemplateId};
use statemachine::state::{Principal, Scope, TemplateKey, UserRole};

use super::regressions::assert_needs;
use super::site::{NAS, SAN, Site};
use crate::samples::users::account;

fn spare() -> Scope {
    Scope::Template(TemplateKey::from_name("spare"))
}

fn disk(site: &Site, name: &str) -> DiskId {
    site.state().find_disk(name).expect("the disk exists")
}

/// The oldest version.
fn template(site: &Site, name: &str) -> TemplateId {
    site.state().versions_of(name)[0].0
}

fn grant(site: &mut Site, role: UserRole, scope: Scope) {
    site.set_up(Command::RoleSet { principal: Principal::User(account("ann")), scope, role: Some(role) });
}

#[test]
fn moving_a_disk_needs_admin_on_both_domains() {
    for (first, second) in [(SAN, NAS), (NAS, SAN)] {
        let mut site = Site::with_storage();
        let ann = site.user("ann", UserRole::Admin, Scope::Domain(first));
        let command: Command = StorageCommand::DiskMove { disk: disk(&site, "scratch"), domain: NAS }.into();
        grant(&mut site, UserRole::Operator, Scope::Domain(second));
        assert_needs(&mut site, &ann, command.clone(), "admin on the storage domain");
        grant(&mut site, UserRole::Admin, Scope::Domain(second));
        site.cluster.submit(ann, HostId(1), command).expect("she is admin on both");
    }
}

#[test]
fn cloning_to_a_named_domain_needs_operator_on_it() {
    let mut site = Site::with_storage();
    let ann = site.user("ann", UserRole::Operator, spare());
    let (name, from) = ("dev".to_owned(), CloneSource::Template(template(&site, "spare")));
    let command: Command =
        StorageCommand::VmClone { name, from, full: true, domain: Some(SAN), change: Box::default() }.into();
    assert_needs(&mut site, &ann, command.clone(), "operator on the storage domain");
    grant(&mut site, UserRole::Operator, Scope::Domain(SAN));
    site.submit(&ann, command).expect("she has both roles");
    let on_clone = (Principal::User(account("ann")), Scope::Vm(site.cluster.vm("dev")));
    assert_eq!(site.state().roles.get(&on_clone), Some(&UserRole::Admin));
}

#[test]
fn roles_end_with_the_domain_and_with_the_last_version_of_the_template() {
    let mut site = Site::with_storage();
    site.user("ann", UserRole::Admin, Scope::Domain(SAN));
    grant(&mut site, UserRole::Admin, spare());
    let scopes = |site: &Site| site.state().roles.iter().map(|((_, scope), _)| *scope).collect::<Vec<_>>();
    for left in [vec![Scope::Domain(SAN), spare()], vec![Scope::Domain(SAN)]] {
        let template = template(&site, "spare");
        site.set_up(StorageCommand::TemplateRemove { template }.into());
        assert_eq!(scopes(&site), left);
    }
    site.set_up(StorageCommand::DomainRemove { domain: SAN, force: true }.into());
    assert_eq!(scopes(&site), []);
}
