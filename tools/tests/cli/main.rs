//! End-to-end tests of the built binaries: real hostd processes on loopback, driven by `quorate`.

mod access;
mod compat;
mod device_changes;
mod disarm;
mod enable_ha;
mod fencing;
mod guest_traffic;
mod guides;
mod ha_warnings;
mod history;
mod host_check;
mod host_network;
mod import;
mod inbound;
mod lan;
mod machine_types;
mod messages;
mod networks;
mod openapi;
mod portal;
mod recovery;
mod site;
mod storage;
mod supervision;
mod witness;
