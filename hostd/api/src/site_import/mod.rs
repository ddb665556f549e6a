//! The import of another product's running site (ADR 81).

mod message;
mod plan;
mod record;
mod run;

pub use message::{ImportActivity, ImportMessage, ImportOutcome};
pub use plan::{PlanMapping, PlanNote, PlanResult, PlannedObject, SiteImportPlan};
pub use record::{VmImportChange, VmImportRemove, VmImportView};
pub use run::{
    PLAN_MAX_BYTES, SiteImportProduct, SiteImportRunCreate, SiteImportRunState, SiteImportRunView, SiteImportStep,
};
pub use statemachine::state::VmImportPhase;
