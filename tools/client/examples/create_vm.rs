//! Creates a VM, changes it, and prints its events.
//!
//! Usage: `create_vm NAME DISK SOCKET` or `create_vm NAME DISK URL CA_FILE TOKEN_FILE`. DISK is an image on the hosts.

use std::fs;

use quorate_client::types::{DiskBody, EventData, VmCreate, VmPatch, VmSpecBody};
use quorate_client::{Client, StreamItem};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    run(&std::env::args().skip(1).collect::<Vec<_>>(), &mut std::io::stdout())
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(arguments: &[String], output: &mut dyn std::io::Write) -> Result<()> {
    let (name, disk, client) = match arguments {
        [name, disk, socket] => (name, disk, Client::unix(socket)?),
        [name, disk, url, ca, token] => {
            (name, disk, Client::https(&[url], &fs::read(ca)?)?.with_token(&fs::read_to_string(token)?)?)
        }
        _ => return Err("usage: create_vm NAME DISK SOCKET, or create_vm NAME DISK URL CA_FILE TOKEN_FILE".into()),
    };

    let spec = VmSpecBody::new().machine("q-bios-2").memory_mib(256).disks(vec![DiskBody::new("root", disk)]);
    let created = client.vms_create(&VmCreate::new(name, spec)).send().await?;
    let id = created.id.ok_or("the response has no VM id")?;
    let mut events = client.events_stream().after_seq(created.seq - 1).entity(&format!("vm/{id}")).send().await?;
    client.vms_change(&id, &VmPatch::new().spec(VmSpecBody::new().memory_mib(512))).send().await?;

    while let Some(item) = events.next().await? {
        let StreamItem::Event(event) = item else { continue };
        match event.data {
            EventData::VmDefined(vm) => writeln!(output, "created {}", vm.name)?,
            EventData::VmSpecChanged(vm) => {
                writeln!(output, "changed to {} MiB", vm.spec.memory_mib)?;
                break;
            }
            _ => writeln!(output, "{}", event.kind)?,
        }
    }
    Ok(())
}
