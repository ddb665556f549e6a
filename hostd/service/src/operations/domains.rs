//! Storage domains. The receiving host creates, imports or extends a domain while the caller waits. It first records a
//! new domain in the log, then does the work, and removes the domain again if that fails.

use std::sync::Arc;
use std::time::Duration;

use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{
    DomainAdd, DomainFound, DomainImport, DomainPatch, DomainRemove, DomainReservations, DomainView, IscsiDiscovery,
    IscsiTargets, find,
};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, SecretText};
use statemachine::command::{DomainChange, Request, StorageCommand};
use statemachine::decide::decide;
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::reasons;
use statemachine::rejection::EntityKind;
use statemachine::state::{Roles, Scope, Sealed, UserRole};
use statemachine::storage::{DomainId, DomainMetadata, DomainPhase, DomainPlace};
use statemachine::{State, codec};
use storage::import::DiscoveredDomain;
use storage::medium::{self, Access, Medium};
use storage::metadata::{self, RecordVersion};
use storage::reservation::DomainLuns;
use storage::store::Store;
use storage::volume_group;

use super::{FilteredReader, Reader, Writer, import_notes};
use crate::auth::Right;
use crate::power::secrets;
use crate::storage::{REVOCATION_PROPAGATION_TIME, run_on_thread};

const FIRST_GENERATION: u64 = 1;
const MESSAGE_BYTES_MAX: usize = 2048;

/// Approximate size limit of the imported items in one command.
const ITEMS_PER_COMMAND_BYTES: usize = 64 << 10;
/// Storage work often delays the leader too, so a step outlasts an election.
const MAX_PROPOSE_ATTEMPTS: u32 = 6;
/// A domain that does not respond in this time is activated unchecked, and its probes report it.
const ACTIVATION_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

pub fn storage_problem(error: storage::Error) -> Problem {
    match error {
        storage::Error::Interrupted => Problem::new(Code::Retry, error.to_string()),
        error => Problem::new(Code::StorageFailed, crate::text::one_line(&error.to_string(), MESSAGE_BYTES_MAX))
            .with_reason_code(),
    }
}

impl Writer {
    pub async fn resolve_domain(&self, name: &str) -> Result<DomainId, Problem> {
        self.resolve_visible(
            |state| find::domain(state, name),
            Roles::can_view_domain,
            || find::not_found(EntityKind::Domain, name),
        )
        .await
    }

    pub async fn resolve_optional_domain(&self, name: Option<&str>) -> Result<Option<DomainId>, Problem> {
        let Some(name) = name else { return Ok(None) };
        self.resolve_domain(name).await.map(Some)
    }

    /// Proposes one command of a multi-step request. Steps depend on the storage contents, so a client cannot replay
    /// them. Each is retried here instead, with an idempotency key of its own.
    async fn propose_with_retries(&self, command: StorageCommand) -> Result<WriteResponse, Problem> {
        let (key, mut tries_left) = (uuid::Uuid::new_v4().to_string(), MAX_PROPOSE_ATTEMPTS);
        loop {
            tries_left -= 1;
            match self.propose(Some(key.clone()), command.clone().into()).await {
                Err(problem) if problem.is_transient() && tries_left > 0 => {}
                result => return result.map(WriteResponse::from),
            }
        }
    }

    async fn encrypt_password(
        &self,
        domain: DomainId,
        password: Option<&SecretText>,
    ) -> Result<Option<Sealed>, Problem> {
        let Some(password) = password else { return Ok(None) };
        secrets::encrypt_named(&self.host.member, secrets::DOMAIN, &domain.to_string(), password.expose().to_owned())
            .await
            .map(Some)
    }

    /// Returns a blocking function that connects to the storage.
    fn connector(&self, body: &DomainAdd, access: Access) -> impl FnOnce() -> storage::Result<Medium> + use<> {
        let (DomainAdd { place, password, .. }, mounts) = (body.clone(), self.host.storage.mounts_dir());
        let missing_password = || storage::Error::Rejected("a CHAP user needs a password".to_owned());
        let member = self.host.member.clone();
        move || {
            let password = || password.as_ref().map(|it| it.expose().to_owned()).ok_or_else(missing_password);
            let medium = medium::connect(&place, &password, &mounts, access)?;
            storage::direct_lun::check_not_attached(&member.current_fold().state, &medium).map(|()| medium)
        }
    }

    async fn disconnect(&self, place: &DomainPlace, access: Access) {
        let (place, mounts) = (place.clone(), self.host.storage.mounts_dir());
        // A leftover mount is harmless, and the next attempt reuses it.
        let _ = run_on_thread(move || medium::disconnect(&place, &mounts, access)).await;
    }
}

pub(super) fn add_command(
    domain: DomainId,
    body: &DomainAdd,
    secret: Option<Sealed>,
    generation: u64,
) -> StorageCommand {
    StorageCommand::DomainAdd { domain, name: body.name.clone(), location: body.place.clone(), secret, generation }
}

/// The commands that record the layout and contents of a newly added domain.
fn content_commands(domain: DomainId, place: &DomainPlace, domain_metadata: &DomainMetadata) -> Vec<StorageCommand> {
    let mut commands = Vec::new();
    let luns = match place {
        DomainPlace::Block { luns, .. } => Some(luns.clone()),
        DomainPlace::Rbd { image, .. } => Some(vec![image.clone()]),
        _ => None,
    };
    commands.extend(luns.map(|luns| StorageCommand::DomainSetLayout {
        domain,
        luns,
        layout: domain_metadata.layout.clone(),
    }));
    let mut remaining_items = domain_metadata.items.iter().cloned();
    loop {
        let (mut items, mut bytes) = (Vec::new(), 0);
        while let Some(item) = (bytes < ITEMS_PER_COMMAND_BYTES).then(|| remaining_items.next()).flatten() {
            bytes += codec::encode(&item).len();
            items.push(item);
        }
        commands.push(StorageCommand::DomainImportRecords { domain, items });
        if bytes == 0 {
            return commands;
        }
    }
}

/// `make` returns the store and its contents, which become the first metadata record of `generation`. The previous
/// owner gets the time `notice` to read that record. The work continues if the caller disconnects.
async fn register_and_initialize(
    writer: Writer,
    body: DomainAdd,
    (domain, generation): (DomainId, u64),
    settle_delay: Duration,
    create_store: impl FnOnce(Medium) -> storage::Result<(Store, DomainMetadata)> + Send + 'static,
) -> Result<WriteResponse, Problem> {
    // A domain belongs to the site, whichever project is selected.
    let writer = Writer { project: None, ..writer };
    let head = RecordVersion { domain, site: writer.host.member.site(), generation, number: 0, detached: false };
    let (connect, volumes) = (writer.connector(&body, Access::ReadWrite), writer.host.storage.volumes.clone());
    let create_and_claim = move || {
        let (store, mut domain_metadata) = create_store(connect()?)?;
        metadata::claim(&store, head, &domain_metadata)?;
        if !settle_delay.is_zero() {
            std::thread::sleep(settle_delay);
            domain_metadata = metadata::reconcile_claim(&store, head, domain_metadata)?;
        }
        volumes.register_store(store);
        Ok(domain_metadata)
    };
    let registration = async move {
        let mut response = writer
            .propose_with_retries(add_command(
                domain,
                &body,
                writer.encrypt_password(domain, body.password.as_ref()).await?,
                generation,
            ))
            .await?;
        let populated = async {
            for command in
                content_commands(domain, &body.place, &run_on_thread(create_and_claim).await.map_err(storage_problem)?)
            {
                response.seq = writer.propose_with_retries(command).await?.seq;
            }
            Ok::<(), Problem>(())
        };
        let populated = populated.await;
        if populated.is_err()
            && writer.propose_with_retries(StorageCommand::DomainRemove { domain, force: false }).await.is_ok()
        {
            writer.host.storage.volumes.unregister_store(domain);
            writer.disconnect(&body.place, Access::ReadWrite).await;
        }
        populated.map(|()| response)
    };
    tokio::spawn(registration).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))?
}

fn check_ceph_key(place: &DomainPlace, key: Option<&SecretText>) -> Result<(), Problem> {
    let checked = match (place.ceph(), key) {
        (None, _) => Ok(()),
        (Some(_), None) => Err("a Ceph domain needs the key of its client as `password`".to_owned()),
        (Some(_), Some(key)) => storage::ceph::check_key(key.expose()).map_err(|why| why.to_string()),
    };
    checked.map_err(|why| Problem::new(Code::BadRequest, why))
}

pub async fn add(writer: Writer, body: DomainAdd) -> Result<WriteResponse, Problem> {
    check_ceph_key(&body.place, body.password.as_ref())?;
    let (domain, name) = (DomainId(uuid::Uuid::new_v4()), body.name.clone());
    if writer.dry_run {
        return writer.write(add_command(domain, &body, None, FIRST_GENERATION).into()).await;
    }
    let create_store = move |medium| {
        let store = Store::create(domain, medium)?;
        Ok((store.clone(), DomainMetadata { name, layout: store.layout, items: Vec::new() }))
    };
    register_and_initialize(writer, body, (domain, FIRST_GENERATION), Duration::ZERO, create_store).await
}

pub async fn import(
    writer: Writer,
    DomainImport { domain: mut body, force }: DomainImport,
) -> Result<DomainFound, Problem> {
    // No project can have a grant for a domain that the site does not have yet.
    if writer.project.is_some() {
        return Err(Problem::new(Code::BadRequest, "a storage domain cannot be imported into a project")
            .action("import it with no project selected, then move its VMs with `quorate project assign`"));
    }
    let state = writer.current_fold().await?.state.clone();
    // Validate the request before its values reach a command line.
    check_ceph_key(&body.place, body.password.as_ref())?;
    simulate(&writer, state.clone(), vec![add_command(DomainId::default(), &body, None, FIRST_GENERATION)]).await?;
    let inspected = inspect(&writer, &mut body, state.clone(), force).await;
    writer.disconnect(&body.place, Access::Inspect).await;
    let discovered = inspected?;
    let (domain, generation, site) =
        (discovered.store.id, discovered.generation.saturating_add(1), writer.host.member.site());
    let commands = [
        vec![add_command(domain, &body, None, generation)],
        content_commands(domain, &body.place, &discovered.metadata),
    ];
    let state_after_import = simulate(&writer, state.clone(), commands.concat()).await?;
    let (is_from_ovirt, attached_elsewhere) = (discovered.ovirt.is_some(), discovered.is_attached_elsewhere);
    let mut response = DomainFound {
        of_ovirt: is_from_ovirt,
        attached_elsewhere,
        notes: discovered.notes,
        ..DomainFound::of(domain, &discovered.metadata)
    };
    import_notes::add_notes(&mut response, &state, &state_after_import, &discovered.metadata);
    let member = &writer.host.member;
    response.notes.extend(
        Box::pin(import_notes::undecryptable_documents(member, &state, &state_after_import, &discovered.metadata))
            .await,
    );
    let volumes = Arc::clone(&writer.host.storage.volumes);
    let has_scsi_luns = matches!(body.place, DomainPlace::Block { .. });
    let take_over = move |medium| {
        let DiscoveredDomain { store, mut metadata, ovirt, .. } = storage::import::discover(&medium, &state)?;
        if (store.id, &metadata) != (domain, &discovered.metadata) {
            return Err(storage::Error::Rejected(
                "the domain changed during the import, so it is still in use".to_owned(),
            ));
        }
        // The reservation of a site that has not detached the domain would reject this site's writes.
        if has_scsi_luns {
            DomainLuns::from_medium(&medium)?.clear()?;
        }
        let store = ovirt.map_or(Ok(store), |ovirt| ovirt.take_over(site, &mut metadata, &volumes))?;
        Ok((store, metadata))
    };
    if !writer.dry_run {
        let settle_delay =
            if attached_elsewhere && !is_from_ovirt { REVOCATION_PROPAGATION_TIME } else { Duration::ZERO };
        register_and_initialize(writer, body, (domain, generation), settle_delay, take_over).await?;
    }
    Ok(response)
}

/// Reads the domain to import, and sorts the LUNs in `body` into the domain's own order.
async fn inspect(
    writer: &Writer,
    body: &mut DomainAdd,
    state: State,
    force: bool,
) -> Result<DiscoveredDomain, Problem> {
    let (connect, is_real_run) = (writer.connector(body, Access::Inspect), !writer.dry_run);
    let inspected = run_on_thread(move || {
        let medium = connect()?;
        let discovered = storage::import::discover(&medium, &state)?;
        if is_real_run && discovered.is_attached_elsewhere && !force {
            let owner = if discovered.ovirt.is_some() { "a data center of oVirt" } else { "another site" };
            let message = format!(
                "the domain is attached to {owner}; detach it there, or add --force if that is permanently gone and \
                 none of its guests runs"
            );
            return Err(storage::Error::Rejected(message));
        }
        if let Some(disk) =
            discovered.metadata.disks_to_merge().first().filter(|_| is_real_run && discovered.ovirt.is_some() && !force)
        {
            return Err(storage::Error::Rejected(format!(
                "disk {disk:?} has snapshots that no OVF names, which would be merged; --dry-run lists all; update the OVFs in oVirt, or add --force"
            )));
        }
        discovered.ovirt.iter().filter(|_| is_real_run).try_for_each(|ovirt| ovirt.check_no_live_lease())?;
        Ok((medium, discovered))
    });
    let (medium, discovered) = inspected.await.map_err(storage_problem)?;
    if let (DomainPlace::Block { luns, .. }, Medium::Devices(requested_devices), Medium::Devices(member_devices)) =
        (&mut body.place, medium, &discovered.store.medium)
    {
        *luns = member_devices
            .iter()
            .filter_map(|device| Some(luns[requested_devices.iter().position(|it| it == device)?].clone()))
            .collect();
    }
    Ok(discovered)
}

/// Runs the commands on a copy of the state, so that invalid requests are rejected before anything is written to the
/// domain.
async fn simulate(writer: &Writer, mut state: State, commands: Vec<StorageCommand>) -> Result<State, Problem> {
    let (fold, actor, origin) = (writer.host.member.current_fold(), writer.actor(), writer.host.member.local_host_id());
    let task = tokio::task::spawn_blocking(move || {
        let at = BatchPosition { seq: fold.head.seq.next(), at_ms: fold.stamp.at_ms };
        let decided = commands.into_iter().try_for_each(|command| {
            let request = Request { actor: actor.clone(), origin, idempotency: None, command: command.into() };
            decide(&state, &request, at.seq, fold.stamp)
                .map(|it| it.events.iter().for_each(|event| evolve(&mut state, event, at)))
        });
        decided.map(|()| state)
    });
    task.await.map_err(|error| Problem::new(Code::Internal, error.to_string()))?.map_err(|why| Problem::from(&why))
}

async fn check_activation(writer: &Writer, domain: DomainId, name: &str) -> Result<(), Problem> {
    let storage = writer.host.storage.clone();
    match tokio::time::timeout(ACTIVATION_CHECK_TIMEOUT, run_on_thread(move || storage.check_activation(domain))).await
    {
        Ok(Err(storage::Error::Rejected(why))) => {
            Err(storage_problem(storage::Error::Rejected(format!("cannot activate storage domain {name}: {why}"))))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

pub async fn change(writer: &Writer, name: &str, patch: DomainPatch) -> Result<WriteResponse, Problem> {
    writer.require_role(UserRole::Admin, reasons::SCOPE_DOMAIN, Roles::highest_on_domains)?;
    let domain = writer.resolve_domain(name).await?;
    // The domain is read and the password is encrypted before the state machine authorizes the command.
    writer
        .caller
        .with_scope(&writer.host.member.current_fold().state, Scope::Domain(domain))
        .require(Right::Administer)?;
    if patch.password.is_some() {
        writer.require_site_admin()?;
    }
    if patch.phase == Some(DomainPhase::Active) {
        check_activation(writer, domain, name).await?;
    }
    let place = writer
        .host
        .member
        .current_fold()
        .state
        .domains
        .get(&domain)
        .map(|domain_record| domain_record.location.clone());
    if let Some(place) = place.filter(|_| patch.password.is_some()) {
        let has_chap_user = matches!(&place, DomainPlace::Block { iscsi: Some(iscsi), .. } if iscsi.user.is_some());
        if !has_chap_user && place.ceph().is_none() {
            let message = format!(
                "cannot set a password for storage domain {name}: it is not an iSCSI domain with a CHAP user, nor on Ceph"
            );
            return Err(Problem::new(Code::BadRequest, message));
        }
        check_ceph_key(&place, patch.password.as_ref())?;
    }
    let DomainPatch { name, phase, required, warning_percent, critical_bytes, password } = patch;
    let secret = writer.encrypt_password(domain, password.as_ref()).await?;
    let change = DomainChange { name, phase, required, warning_percent, critical_bytes, secret };
    writer.write(StorageCommand::DomainChange { domain, change }.into()).await
}

pub async fn extend(writer: &Writer, name: &str, new_luns: Vec<String>) -> Result<WriteResponse, Problem> {
    let (domain, fold) = (writer.resolve_domain(name).await?, writer.current_fold().await?);
    writer.host.storage.wait_until_connected([domain].into()).await;
    let store = writer.host.storage.volumes.store(domain).map_err(storage_problem)?;
    let domain_record = fold
        .state
        .domains
        .get(&domain)
        .map(|domain_record| (domain_record.location.clone(), domain_record.layout.clone()));
    if matches!(domain_record, Some((DomainPlace::Rbd { .. }, _))) {
        return Err(Problem::new(Code::BadRequest, reasons::RBD_HAS_ONE_IMAGE).with_reason_code());
    }
    let Some((DomainPlace::Block { luns, iscsi }, current_layout)) = domain_record else {
        return Err(Problem::new(
            Code::BadRequest,
            "cannot extend a domain on a file system; enlarge the file system with its own tools",
        ));
    };
    if let Some(lun) = new_luns.iter().find(|lun| luns.contains(lun)) {
        let message = format!(
            "cannot extend storage domain {name}: it has LUN {lun} already; to use an enlarged LUN, run `quorate storage grow {name}`"
        );
        return Err(Problem::new(Code::StorageFailed, message));
    }
    let luns = [luns, new_luns].concat();
    let mut placeholder_layout = current_layout.clone();
    placeholder_layout.luns.resize(luns.len(), statemachine::storage::Lun { id: String::new(), start: 0, extents: 0 });
    let dry_run_command = StorageCommand::DomainSetLayout { domain, luns: luns.clone(), layout: placeholder_layout };
    let simulated = writer.simulate(dry_run_command.into()).await?;
    if writer.dry_run {
        return Ok(simulated);
    }
    // This host is logged in already.
    let body =
        DomainAdd { name: String::new(), place: DomainPlace::Block { luns: luns.clone(), iscsi }, password: None };
    let (connect, site) = (writer.connector(&body, Access::ReadWrite), writer.host.member.site());
    let extended = run_on_thread(move || match store.probe(site).and_then(|_| connect())? {
        Medium::Devices(devices) => volume_group::extend(&current_layout, &devices),
        Medium::Directory(_) => Ok(current_layout),
    });
    writer
        .propose_with_retries(StorageCommand::DomainSetLayout {
            domain,
            luns,
            layout: extended.await.map_err(storage_problem)?,
        })
        .await
}

pub async fn set_portals(writer: &Writer, name: &str, portals: Vec<String>) -> Result<WriteResponse, Problem> {
    let domain = writer.resolve_domain(name).await?;
    writer.write(StorageCommand::DomainSetPortals { domain, portals }.into()).await
}

pub async fn reservations(reader: &Reader, name: &str, query: &ReadQuery) -> Result<Item<DomainReservations>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let item = DomainReservations::of(&fold.state, find::domain(&fold.state, name)?);
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn set_reservations(writer: &Writer, name: &str, is_enabled: bool) -> Result<WriteResponse, Problem> {
    let domain = writer.resolve_domain(name).await?;
    writer.write(StorageCommand::DomainSetReservations { domain, is_enabled }.into()).await
}

/// This host resizes the volume group. The others rescan when the log has the new sizes.
pub async fn grow(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    let (domain, fold) = (writer.resolve_domain(name).await?, writer.current_fold().await?);
    let luns = fold.state.domains.get(&domain).into_iter().flat_map(|domain_record| &domain_record.layout.luns);
    let current_extents: Vec<_> = luns.map(|lun| lun.extents).collect();
    // Checks the permission, the feature level and the type of the domain before a LUN is written.
    let dry_run_command = StorageCommand::DomainGrow { domain, extents: current_extents.clone() };
    let simulated = writer.simulate(dry_run_command.into()).await?;
    if writer.dry_run {
        return Ok(simulated);
    }
    writer.host.storage.wait_until_connected([domain].into()).await;
    let (store, site) =
        (writer.host.storage.volumes.store(domain).map_err(storage_problem)?, writer.host.member.site());
    let grown = run_on_thread(move || match &store.medium {
        Medium::Devices(devices) => store.probe(site).and_then(|_| volume_group::grow(devices)),
        Medium::Directory(_) => Ok(Vec::new()),
    });
    let extents = grown.await.map_err(storage_problem)?;
    if extents == current_extents {
        let message = format!(
            "cannot grow storage domain {name}: none of its LUNs has gained 128 MiB; enlarge one on the array first"
        );
        return Err(Problem::new(Code::StorageFailed, message));
    }
    writer.propose_with_retries(StorageCommand::DomainGrow { domain, extents }).await
}

/// Without a role on the site, cluster admins see all domains, and other users those that they have a role on.
pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<DomainView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let mut items = DomainView::all(&fold.state);
    items.retain(|domain| reader.project.is_none_or(|project| fold.state.project_may_use_domain(project, domain.id)));
    if let Some(roles) = reader.caller.scoped_roles(&fold.state) {
        items.retain(|domain| roles.can_view_domain(&fold.state, domain.id));
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<DomainView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, id) = (&fold.state, find::domain(&fold.state, name)?);
    let is_visible = reader.caller.scoped_roles(state).is_none_or(|roles| roles.can_view_domain(state, id));
    let item =
        DomainView::of(state, id).filter(|_| is_visible).ok_or_else(|| find::not_found(EntityKind::Domain, name))?;
    Ok(Item { applied_seq: fold.head.seq, item })
}

pub async fn remove(writer: &Writer, name: &str, body: DomainRemove) -> Result<WriteResponse, Problem> {
    let domain = writer.resolve_domain(name).await?;
    writer.write(StorageCommand::DomainRemove { domain, force: body.force }.into()).await
}

/// The iSCSI targets that a portal offers to this host.
pub async fn discover(writer: &Writer, body: IscsiDiscovery) -> Result<IscsiTargets, Problem> {
    writer.require_site_admin()?;
    let targets = run_on_thread(move || storage::iscsi::discover(body.portal)).await.map_err(storage_problem)?;
    Ok(IscsiTargets { targets })
}
