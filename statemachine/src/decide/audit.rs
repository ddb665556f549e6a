//! Audit records, which change no state. The host that reports failed requests limits their rate.

use super::{Context, Decided, validate};
use crate::command::{AuditRecord, GuestOperation};
use crate::event::{AuditRecordsDropped, Event, GuestAccessRequested};
use crate::ids::{HostId, VmId};
use crate::reasons;
use crate::rejection::Rejection;

pub(super) fn report(host: HostId, records: &[AuditRecord], dropped: u64) -> Result<Decided, Rejection> {
    if records.len() > AuditRecord::MAX {
        return Err(validate::invalid("audit records", reasons::too_many_audit_records(&AuditRecord::MAX)));
    }
    let mut events = records.iter().map(validated_event).collect::<Result<Vec<Event>, Rejection>>()?;
    if dropped > 0 {
        events.push(AuditRecordsDropped { host, count: dropped }.into());
    }
    Ok(Decided::many(events))
}

fn validated_event(record: &AuditRecord) -> Result<Event, Rejection> {
    let check =
        |texts: &[&str]| texts.iter().try_for_each(|text| validate::text("audit record", text, AuditRecord::MAX_TEXT));
    match record {
        AuditRecord::Request(e) => {
            check(&[e.caller.as_str(), e.address.as_deref().unwrap_or(""), e.operation.as_str(), e.reason.as_str()])?;
            Ok(e.clone().into())
        }
        AuditRecord::SignIn(e) => {
            check(&[e.address.as_str(), e.reason.as_str()])?;
            Ok(e.clone().into())
        }
    }
}

pub(super) fn record_guest_access(
    context: &Context<'_>,
    vm: VmId,
    operation: GuestOperation,
    guest_user: Option<&str>,
) -> Result<Decided, Rejection> {
    context.vm(vm)?;
    validate::text("audit record", guest_user.unwrap_or_default(), GuestOperation::MAX_USER_BYTES)?;
    Ok(Decided::one(GuestAccessRequested { vm, operation, guest_user: guest_user.map(str::to_owned) }))
}
