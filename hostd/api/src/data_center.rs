//! `/v1/data-centers`.

use serde::{Deserialize, Serialize};
use statemachine::{DataCenterId, State};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataCenterView {
    #[schema(value_type = u64)]
    pub id: DataCenterId,
    pub name: String,
    /// The names of its clusters.
    pub clusters: Vec<String>,
    /// The names of its storage domains.
    pub storage: Vec<String>,
    pub hosts: usize,
    /// The name of the host that is its storage pool manager.
    pub spm: Option<String>,
}

impl DataCenterView {
    pub fn all(state: &State) -> Vec<DataCenterView> {
        let views = state.data_centers.iter().map(|(id, it)| DataCenterView {
            id: *id,
            name: it.name.clone(),
            clusters: state.clusters.values().filter(|it| it.data_center == *id).map(|it| it.name.clone()).collect(),
            storage: state.domains.values().filter(|it| it.data_center == *id).map(|it| it.name.clone()).collect(),
            hosts: state.hosts.iter().filter(|(host, _)| !state.is_outside_data_center(**host, *id)).count(),
            spm: it.spm.and_then(|spm| Some(state.hosts.get(&spm.host)?.name.clone())),
        });
        views.collect()
    }
}

/// `POST /v1/data-centers` and `PATCH /v1/data-centers/{data_center}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DataCenterBody {
    pub name: String,
}

/// `PUT /v1/storage/{domain}/data-center`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DataCenterChoice {
    /// Name or id.
    pub data_center: String,
}
