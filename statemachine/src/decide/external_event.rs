//! Events that other programs write to the log.

use super::context::or_not_found;
use super::{Context, Decided, validate};
use crate::command::ExternalEvent;
use crate::event::ExternalEventRecorded;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};

pub(super) fn record(context: &Context<'_>, event: &ExternalEvent) -> Result<Decided, Rejection> {
    let ExternalEvent { origin, custom_id, severity, message, vm, host, cluster, data_center, domain, template } =
        event.clone();
    let state = context.state;
    for (field, text, max) in
        [("origin", &origin, ExternalEvent::MAX_ORIGIN_BYTES), ("message", &message, ExternalEvent::MAX_MESSAGE_BYTES)]
    {
        validate::text(field, text, max)?;
        if text.trim().is_empty() {
            return Err(validate::invalid(field, reasons::VALUE_EMPTY));
        }
    }
    vm.map(|id| context.vm(id)).transpose()?;
    host.map(|id| context.host(id)).transpose()?;
    cluster.map(|id| context.cluster(id)).transpose()?;
    data_center.map(|id| context.data_center(id)).transpose()?;
    domain.map(|id| or_not_found(state.domains.get(&id), EntityKind::Domain, id)).transpose()?;
    template.map(|id| or_not_found(state.templates.get(&id), EntityKind::Template, id)).transpose()?;
    if let Some(seq) = custom_id.and_then(|id| state.external_event_ids.get(&(origin.clone(), id))) {
        return Err(validate::invalid("custom id", reasons::external_event_repeated(seq)));
    }
    Ok(Decided::one(ExternalEventRecorded {
        origin,
        custom_id,
        severity,
        message,
        vm,
        host,
        cluster,
        data_center,
        domain,
        template,
    }))
}
