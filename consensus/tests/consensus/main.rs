//! Integration tests of the replicated log: a single store, and clusters of nodes.

mod cluster;
mod store;
