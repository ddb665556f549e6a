//! The instance types that a site defines beside the built-in ones.

use super::context::or_not_found;
use super::{Context, Decided, metadata, validate};
use crate::event::{InstanceTypeDefined, InstanceTypeRemoved};
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{InstanceType, VmSpec};

const TYPES_MAX: usize = 1000;

pub(super) fn set(
    context: &Context<'_>,
    name: &str,
    is_new: bool,
    description: Option<&str>,
    vcpus: Option<u32>,
    memory_mib: Option<u64>,
) -> Result<Decided, Rejection> {
    let (name, types) = (normalized_name(name)?, &context.state.instance_types);
    let before = match types.get(&name) {
        Some(_) if is_new => return Err(Rejection::NameTaken { noun: EntityKind::InstanceType, name }),
        None if is_new && types.len() >= TYPES_MAX => {
            return Err(validate::invalid("instance type", reasons::too_many_instance_types(&TYPES_MAX)));
        }
        None if is_new => InstanceType { description: String::new(), vcpus: 0, memory_mib: 0 },
        existing => or_not_found(existing, EntityKind::InstanceType, &name)?.clone(),
    };
    let definition = InstanceType {
        description: description.unwrap_or(&before.description).to_owned(),
        vcpus: vcpus.unwrap_or(before.vcpus),
        memory_mib: memory_mib.unwrap_or(before.memory_mib),
    };
    validate::text("description", &definition.description, metadata::DESCRIPTION_MAX)?;
    if !(1..=VmSpec::MAX_VCPUS).contains(&definition.vcpus) {
        return Err(validate::invalid("vCPU count", reasons::count_out_of_range(&VmSpec::MAX_VCPUS)));
    }
    let (min, max) = (VmSpec::MIN_MEMORY_MIB, VmSpec::MAX_MEMORY_MIB);
    if !(min..=max).contains(&definition.memory_mib) {
        return Err(validate::invalid("memory", reasons::memory_out_of_range(&min, &max)));
    }
    Ok(if definition == before { Decided::nothing() } else { Decided::one(InstanceTypeDefined { name, definition }) })
}

pub(super) fn remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    let name = normalized_name(name)?;
    or_not_found(context.state.instance_types.get(&name), EntityKind::InstanceType, &name)?;
    Ok(Decided::one(InstanceTypeRemoved { name }))
}

/// Clients of earlier releases know the built-in types without asking, so those cannot change.
fn normalized_name(input: &str) -> Result<String, Rejection> {
    let name =
        names::normalize_vm(&input.to_lowercase()).map_err(|why| validate::invalid("instance type name", why))?;
    match InstanceType::built_in().any(|(built_in, _)| built_in == name) {
        true => Err(validate::invalid("instance type name", reasons::name_built_in(&name))),
        false => Ok(name),
    }
}
