//! Limits an event stream to the events of some projects.

use std::collections::BTreeSet;
use std::sync::Arc;

use hostd_api::event::StateItem;
use statemachine::{Event, Fold, ProjectId, State, VmId};
use tokio::sync::watch;

use super::rendered::RenderedBatch;

pub(crate) struct ProjectFilter {
    pub(crate) projects: Vec<ProjectId>,
    pub(crate) fold: watch::Receiver<Arc<Fold>>,
}

impl ProjectFilter {
    /// The positions of the batch's events that belong to the projects.
    pub(super) fn visible_positions(&self, batch: &RenderedBatch) -> BTreeSet<u32> {
        let decoded = batch.events.iter().filter_map(|it| Some((it.view.position, it.view.event().ok()?)));
        let (positions, events): (Vec<u32>, Vec<Event>) = decoded.unzip();
        let fold = self.fold.borrow().clone();
        let owners = fold.state.projects_of_events(batch.seq, &events);
        positions
            .into_iter()
            .zip(owners)
            .filter(|(_, owner)| self.includes_owner(*owner))
            .map(|(position, _)| position)
            .collect()
    }

    pub(super) fn matches_state_item(&self, state: &State, item: &StateItem) -> bool {
        let vm = item.entity.strip_prefix("vm/").and_then(|id| id.parse::<VmId>().ok());
        self.includes_owner(vm.and_then(|vm| state.project_of_vm(vm)))
    }

    fn includes_owner(&self, owner: Option<ProjectId>) -> bool {
        owner.is_some_and(|owner| self.projects.contains(&owner))
    }
}
