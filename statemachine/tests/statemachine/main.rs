//! The integration tests of `statemachine`, as one binary, so that the fixtures are compiled and linked once.
//!
//! `cluster` drives a site through chosen commands; `world` generates random ones. Run one module with
//! `cargo nextest run -p statemachine fencing_rules::`. Proptest keeps its regression seeds in `tests/proptest-regressions/`.

mod cluster;
mod world;

mod backup_group_rules;
mod backup_rules;
mod data_center_rules;
mod device_rules;
mod edit_rules;
mod encodings;
mod escalation;
mod failover_simulation;
mod fencing_rules;
mod filter_rules;
mod first_boot_rules;
mod golden;
mod growth_rules;
mod guest_rules;
mod host_capability_rules;
mod host_device_rules;
mod host_lifecycle;
mod host_network_rules;
mod host_option_rules;
mod identity_rules;
mod inbound_rules;
mod inventory_rules;
mod live_restore_rules;
mod mac_rules;
mod machine_rules;
mod map_changes;
mod map_owners;
mod memory_rules;
mod migration_rules;
mod network_path_rules;
mod network_rules;
mod network_simulation;
mod object_backup_rules;
mod permit_change_rules;
mod physical_network_rules;
mod pinning_rules;
mod placement_rules;
mod pool_rules;
mod project_rules;
mod quota_rules;
mod random_commands;
mod reference_rules;
mod resize_rules;
mod restore_rules;
mod rights;
mod rules;
mod run_once_rules;
mod security_group_rules;
mod session_rules;
mod simulation_rules;
mod site_restore_rules;
mod storage_simulation;
mod suspension_rules;
mod tenant_rules;
mod topology_rules;
mod totp_rules;
mod tpm_rules;
mod upgrade_rules;
mod user_rules;
mod witness_rules;
