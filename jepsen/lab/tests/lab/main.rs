//! The scenarios that run in emulated hosts, and the script that prepares a machine for them.

mod scenarios;
mod setup;
