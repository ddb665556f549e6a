//! Address sets: named lists of addresses and subnets, to which the rules of security groups refer.

use std::collections::BTreeSet;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A set belongs to the site. Rules refer to it by name, so it cannot be renamed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddressSet {
    /// Subnets of either IP version, which may overlap.
    #[schema(value_type = Vec<String>)]
    pub addresses: BTreeSet<IpNet>,
}

impl AddressSet {
    pub(crate) const MAX: usize = 200;
    pub(crate) const MAX_ADDRESSES: usize = 1024;
}
