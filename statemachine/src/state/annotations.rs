//! Annotations: text that a client keeps with an object, and that no rule reads (ADR 53).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::digest::KeyPrefix;
use crate::ids::{DiskId, VmId};

/// Values by key.
pub type Annotations = BTreeMap<String, String>;

/// An object that can have annotations. They are deleted with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AnnotatedObject {
    Site,
    Vm(VmId),
    Disk(DiskId),
}

impl KeyPrefix for AnnotatedObject {}
