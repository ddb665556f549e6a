//! The built programs as users run them: real hostd processes on loopback, driven by `quorate`.

mod compat;
mod enable_ha;
mod fencing;
mod history;
mod import;
mod openapi;
mod portal;
mod recovery;
mod site;
mod storage;
mod supervision;
mod disarm;
mod witness;
