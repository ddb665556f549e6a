//! `quorate security-group address-set ...`.

use hostd_api::network::{AddressSetCreate, AddressSetPatch};
use hostd_api::routes;
use hostd_api::write::WriteResponse;

use super::args::AddressSetCommand;
use super::{OLD_RULES_NOTE, warn_of_unresponsive_hosts};
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, command: AddressSetCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let (response, name, outcome): (WriteResponse, _, _) = match command {
        AddressSetCommand::List => return output::show(format, &client.call(routes::address_sets_list()).await?),
        AddressSetCommand::Show { name } => {
            return output::show(format, &client.call(routes::address_sets_show(&name)).await?);
        }
        AddressSetCommand::Create { name, addresses } => (
            client.call(routes::address_sets_create(&AddressSetCreate { name: name.clone(), addresses })).await?,
            name,
            "created",
        ),
        AddressSetCommand::Set { name, add, remove } => {
            if add.is_empty() && remove.is_empty() {
                return Err(Failure::Usage("no change specified; use --add or --remove".to_owned()));
            }
            let response = client.call(routes::address_sets_change(&name, &AddressSetPatch { add, remove })).await?;
            warn_of_unresponsive_hosts(context, OLD_RULES_NOTE, |_| true).await;
            (response, name, "updated")
        }
        AddressSetCommand::Delete { name } => (client.call(routes::address_sets_remove(&name)).await?, name, "deleted"),
    };
    output::print_result(format, &response, &format!("address set {name} {outcome} (seq {})", response.seq))
}
