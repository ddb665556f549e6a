//! A program for the libraries of release 0.2. It is frozen: if it fails, fix the libraries.

use std::error::Error;
use std::path::Path;

use hostd_api::event::{EventsQuery, StartFrom};
use hostd_api::spec::VmSpecBody;
use hostd_api::vm::{VmCreate, VmPatch, VmView};
use serde_json::json;
use statemachine::evolve::{At, evolve};
use statemachine::state::RunStrategy;
use statemachine::view::VmStatus;
use statemachine::{Event, State};
use tools::client::events::StreamItem;
use tools::client::{Client, ClientError, Options};
use vmm_control::{ConfigError, ReleaseClass, VmmConfig};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const NAME: &str = "release-2";

fn main() -> Result<()> {
    run(Path::new("/run/quorate/hostd.sock"), Path::new("/var/lib/quorate/images/vmlinuz"))
}

pub fn run(socket: &Path, kernel: &Path) -> Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let client = Client::new(&Options::Socket(socket.to_owned()))?;
        let vm = create_vm(&client, kernel).await?;
        assert_eq!((vm.status, vm.spec.vcpus, vm.spec.memory_mib), (VmStatus::Down, 2u32, 128u64));
        assert!(client.vms().await?.items.iter().any(|listed| listed.id == vm.id));
        assert!(
            matches!(client.vm("missing", None).await, Err(ClientError::Problem(problem)) if problem.status == 404)
        );

        let state = fold_events(&client).await?;
        let folded = state.vms.get(&vm.id).ok_or("the events do not define the VM")?;
        assert_eq!((folded.name.as_str(), folded.spec.vcpus), (NAME, 2));
        configure_vmm(&vm)
    })
}

async fn create_vm(client: &Client, kernel: &Path) -> Result<VmView> {
    let spec = VmSpecBody {
        vcpus: Some(1),
        memory_mib: Some(128),
        kernel: Some(kernel.display().to_string()),
        ..VmSpecBody::default()
    };
    let request =
        VmCreate { name: NAME.to_owned(), cluster: None, run_strategy: RunStrategy::Manual, spec, scheduling: None };
    client.vm_create(&request).await?;
    let spec = VmSpecBody { vcpus: Some(2), ..VmSpecBody::default() };
    let changed = client.vm_change(NAME, &VmPatch { spec: Some(spec), ..VmPatch::default() }).await?;
    Ok(client.vm(NAME, Some(changed.seq)).await?.item)
}

async fn fold_events(client: &Client) -> Result<State> {
    let query = EventsQuery { from: Some(StartFrom::Oldest), follow: Some(false), ..EventsQuery::default() };
    let mut stream = client.events(query).await?;
    let mut state = State::default();
    while let Some(item) = stream.next().await? {
        match item {
            StreamItem::Event(view) => {
                let event: Event = view.event()?;
                evolve(&mut state, &event, At { seq: view.seq, at_ms: view.at.as_millisecond().try_into()? });
            }
            StreamItem::State(_) | StreamItem::Synced(_) | StreamItem::Bookmark(_) => {}
            StreamItem::End(_) => break,
        }
    }
    Ok(state)
}

fn configure_vmm(vm: &VmView) -> Result<()> {
    let template = json!({
        "vm": vm.id, "name": vm.name, "epoch": 1, "machine": "q-direct-1", "vcpus": 1, "memory_bytes": 64 << 20,
        "kernel": vm.spec.kernel, "identity": {"uuid": vm.id}, "release": "operator",
        "started_marker": "/run/example/started", "run_dir": "/run/example",
    });
    let config = VmmConfig {
        vcpus: u16::try_from(vm.spec.vcpus)?,
        memory_bytes: vm.spec.memory_mib << 20,
        cmdline: "console=ttyS0".to_owned(),
        ..VmmConfig::parse(template.to_string().as_bytes())?
    };
    assert_eq!(config.max_memory_bytes(), 128 << 20);
    assert_eq!(VmmConfig::parse(&serde_json::to_vec(&config)?)?, config);
    let without_lease: Option<ConfigError> = VmmConfig { release: ReleaseClass::Lease, ..config }.check().err();
    assert!(without_lease.is_some());
    Ok(())
}
