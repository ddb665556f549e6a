//! The address sets to which the rules of security groups refer.

use hostd_api::Problem;
use hostd_api::network::{AddressSetCreate, AddressSetPatch, AddressSetView};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::TrafficCommand;
use statemachine::{State, reasons};

use super::{FilteredReader, Writer, security_groups};

const SHOWN_NAME_CHARS_MAX: usize = 64;

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<AddressSetView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    Ok(List { applied_seq: fold.head.seq, items: visible_sets(reader, &fold.state, |_| true)? })
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<AddressSetView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let missing = || {
        Problem::new(
            Code::NotFound,
            reasons::address_set_unknown(&String::from_iter(name.escape_debug().take(SHOWN_NAME_CHARS_MAX))),
        )
    };
    let item = visible_sets(reader, &fold.state, |it| it == name)?.pop().ok_or_else(missing)?;
    Ok(Item { applied_seq: fold.head.seq, item })
}

fn visible_sets(
    reader: &FilteredReader,
    state: &State,
    is_selected: impl Fn(&str) -> bool,
) -> Result<Vec<AddressSetView>, Problem> {
    let names = state.address_sets.iter().map(|(name, _)| name).filter(|name| is_selected(name));
    let mut sets: Vec<AddressSetView> = names.filter_map(|name| AddressSetView::of(state, name)).collect();
    if let Some(roles) = reader.caller.scoped_roles(state) {
        let groups = security_groups::readable_groups(state, &roles);
        for set in &mut sets {
            set.groups.retain(|group| groups.contains(group));
        }
        let visible = roles.visible_address_sets(state);
        sets.retain(|set| visible.contains(&set.name));
        super::networks::deny_empty_list(state, &roles, &Vec::from_iter(groups))?;
    }
    Ok(sets)
}

pub async fn create(writer: &Writer, body: AddressSetCreate) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::AddressSetCreate { name: body.name, addresses: body.addresses }.into()).await
}

pub async fn change(writer: &Writer, name: String, patch: AddressSetPatch) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::AddressSetChange { name, add: patch.add, remove: patch.remove }.into()).await
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::AddressSetRemove { name }.into()).await
}
