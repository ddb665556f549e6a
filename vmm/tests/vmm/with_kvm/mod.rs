//! Tests that run a guest. They need `/dev/kvm`; a software KVM is enough.

mod boot_order;
mod cpu_models;
mod device_migration;
mod firmware;
mod fixed_devices;
mod flat_guests;
mod guest_migration;
mod hot_plug;
mod incidents;
mod live_migration;
mod memory_dump;
mod multiqueue_taps;
mod secure_boot;
