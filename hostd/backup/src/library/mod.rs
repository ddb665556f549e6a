//! Adapters between this crate and `rustic_core`.

mod backend;

use std::sync::Arc;

use rustic_core::{RepositoryBackends, RepositoryOptions};

pub(crate) use self::backend::Backend;
use crate::error::Result;

pub(crate) type OpenedRepository = rustic_core::Repository<rustic_core::OpenStatus>;
pub(crate) type IndexedRepository = rustic_core::Repository<rustic_core::IndexedFullStatus>;

pub(crate) fn attach(backend: Arc<Backend>) -> Result<rustic_core::Repository<()>> {
    let options = RepositoryOptions::default().no_cache(true);
    Ok(rustic_core::Repository::new(&options, &RepositoryBackends::new(backend, None))?)
}
