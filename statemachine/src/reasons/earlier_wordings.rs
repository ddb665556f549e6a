//! The wordings that stored events, or a leader of the previous release, have for reasons that were reworded since.

/// The name of a reason, and a template with the same parameters. A row stays, because the log cannot be rewritten.
pub(super) static EARLIER_WORDINGS: &[(&str, &str)] = &[
    ("claimed_by_other_site", "site {site} has the claim to run it; stop it and run `quorate standby add {vm}`"),
    (
        "FAILOVER_AFTER_FAILED_UPDATE",
        "its last update has failed, so it would stop there and not start here; fix what `quorate standby status` \
         shows, and retry the update with `quorate standby add`",
    ),
    ("HANDOVER_DECLINED", "the other site did not hand it over; see `quorate standby status` there"),
    (
        "host_claims_unread",
        "the failover claims in repository {repository} were not read since it booted; see `quorate standby \
         status`",
    ),
    (
        "NO_SITE_BACKUP_REPOSITORY",
        "no repository gets it; create one, or run `quorate repository set NAME --site-backup true`",
    ),
    (
        "recovery_key_unconfirmed",
        "it has backups, and this site may have the only copy of its recovery key; save the key (`quorate \
         repository key {repository}`) and confirm it",
    ),
    ("REPOSITORY_USED_BY_STANDBY", "VMs are replicated through it; see `quorate standby status`"),
    ("STANDBY_COPY_INCOMPLETE", "this site has no complete copy of it yet; see `quorate standby status`"),
    ("STANDBY_ON_OWN_SITE", "it belongs to this site; run `quorate standby add` on the second site"),
    ("VM_NOT_REPLICATED", "it is not replicated; see `quorate standby status`"),
    ("fencing_disarmed", "fencing is disarmed since seq {seq}; enable it with `quorate fencing arm`"),
    (
        "watchdog_not_resumed",
        "host {host} has not resumed its watchdog yet, which takes 12 s after `quorate fencing arm`",
    ),
    (
        "mac_pool_exhausted",
        "it has no mac=, and all {count} addresses of the MAC pool are in use; add a range with `quorate mac-pool \
         set`",
    ),
    (
        "NETWORK_CHANGE_STORAGE_BUSY",
        "it is still the SPM or runs a storage job; try again when `quorate spm` and `quorate job list` no longer \
         name it",
    ),
    ("REPLACE_MAC_RANGE", ", or replace its range with `quorate mac-pool set`"),
    ("too_many_tokens", "the limit of {max} valid tokens is reached; revoke some with `quorate token revoke`"),
    ("user_disabled", "the user is disabled; enable it with `quorate user set {user} --enable`"),
];
