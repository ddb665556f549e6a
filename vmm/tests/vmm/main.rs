//! Integration tests of the `vmm` binary. They are modules of one test binary, so that the fixtures are compiled and
//! linked once.

mod nics;
mod sandbox;
mod saved_fixtures;
mod support;
mod with_kvm;
