//! Tests that need a complete daemon ([`crate::test_host`]), and the check of the module layers.

mod api;
mod layers;
mod renewal;
mod serve;
mod sessions;
mod small_body;
mod storage_roles;
mod tenants;
mod transfer;
mod users;
mod witness;
