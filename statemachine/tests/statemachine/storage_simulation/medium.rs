//! A model of the data on the domains. It does not check fencing tokens: any host that knows a location can write
//! there.

use std::collections::BTreeMap;

use statemachine::State;
use statemachine::storage::{Source, Task, VolumeId};

/// The blocks that are not zero.
pub(crate) type Content = BTreeMap<u8, u64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    File(VolumeId),
    /// The first extent of a volume, which represents all of them.
    Extent(u32),
}

#[derive(Debug, Clone, Default)]
struct Image {
    blocks: Content,
    /// The backing volume in the image header.
    parent: Option<VolumeId>,
}

#[derive(Debug, Default)]
pub(crate) struct Medium(BTreeMap<Place, Image>);

/// The location of a volume according to `state`. Each host uses its own state, however stale.
fn place(state: &State, id: VolumeId) -> Option<Place> {
    Some(state.volumes.get(&id)?.extents.first().map_or(Place::File(id), |run| Place::Extent(run.first)))
}

impl Medium {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn image(&self, state: &State, id: VolumeId) -> Option<&Image> {
        self.0.get(&place(state, id)?)
    }

    pub(crate) fn read(&self, state: &State, top: VolumeId) -> Option<Content> {
        let mut content = Content::new();
        for (id, _) in state.backing_chain(top)?.into_iter().rev() {
            content.extend(&self.image(state, id)?.blocks);
        }
        Some(content)
    }

    /// The VMM opens a backing chain only if its headers match the log.
    pub(crate) fn opens(&self, state: &State, top: VolumeId) -> bool {
        let chain = state.backing_chain(top).unwrap_or_default();
        chain.iter().all(|(id, volume)| self.image(state, *id).is_some_and(|image| image.parent == volume.parent))
    }

    pub(crate) fn write(&mut self, state: &State, id: VolumeId, blocks: &Content) -> Option<()> {
        self.0.get_mut(&place(state, id)?).map(|image| image.blocks.extend(blocks))
    }

    fn make(&mut self, state: &State, id: VolumeId, blocks: Content) -> Option<()> {
        self.0.insert(place(state, id)?, Image { blocks, parent: state.volumes.get(&id)?.parent });
        Some(())
    }

    /// Executes a task. `None` if a volume that it needs does not exist.
    pub(crate) fn work(&mut self, state: &State, task: &Task) -> Option<()> {
        match *task {
            Task::Fill { volume, source: Source::Copy(from) } => self.make(state, volume, self.read(state, from)?),
            Task::Fill { volume, source: Source::Layer(from) } => {
                self.make(state, volume, self.image(state, from)?.blocks.clone())
            }
            Task::Fill { volume, .. } => self.make(state, volume, Content::new()),
            Task::CopyLayer { from, to } => self.make(state, to, self.image(state, from)?.blocks.clone()),
            Task::Commit { child, parent } => self.write(state, parent, &self.image(state, child)?.blocks.clone()),
            Task::Rebase { volume, onto } => self.0.get_mut(&place(state, volume)?).map(|it| it.parent = Some(onto)),
            Task::Delete(volume) => place(state, volume).map(|place| drop(self.0.remove(&place))),
            _ => Some(()),
        }
    }
}
