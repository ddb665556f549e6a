//! Tests of the worker process, with real images, mounts and libguestfs.

mod files;
mod fixture;
mod mount;
mod requests;
mod sources;
mod update;
