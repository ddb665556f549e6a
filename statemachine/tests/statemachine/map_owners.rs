//! The property tests rely on `invariants::check` to find entries that outlive the owners that `maps!` names.

use statemachine::state::{AnnotatedObject, RunStrategy};
use statemachine::{HostId, State, VmId, invariants};

use crate::cluster::Cluster;

#[test]
fn an_entry_without_its_owner_is_a_violation() {
    let mut cluster = Cluster::of(1);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a valid definition");
    let stopped = cluster.vm("web");
    for object in [AnnotatedObject::Site, AnnotatedObject::Vm(stopped)] {
        cluster.fold.state.annotations.insert(object, Default::default());
    }
    assert_eq!(invariants::check(&cluster.fold.state), []);

    let (state, unknown) = (&cluster.fold.state, AnnotatedObject::Vm(VmId::default()));
    assert_orphan(state, "fencing_times", "Host", |state| state.fencing_times.insert(HostId(99), Vec::new()));
    assert_orphan(state, "memory_targets", "Permit", |state| state.memory_targets.insert(stopped, 64));
    assert_orphan(state, "annotations", "Vm", |state| state.annotations.insert(unknown, Default::default()));
    assert_orphan(state, "clusters", "DataCenter", |state| state.data_centers.retain(|_, _| false));
}

fn assert_orphan(state: &State, map: &str, owner: &str, damage: impl FnOnce(&mut State)) {
    let mut state = state.clone();
    damage(&mut state);
    let found = invariants::check(&state);
    let expected = format!("an entry of {map} has outlived its owner {owner}(");
    assert!(matches!(&found[..], [only] if only.description.starts_with(&expected)), "{map}: {found:?}");
}
