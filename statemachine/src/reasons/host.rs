//! Reasons about hosts, quorum and fencing.

reasons! {
    ADD_FENCE_DEVICE = "add a fence device with `quorate fence-device create`";
    BOOT_ID_MISMATCH = "the report and its facts have different boot ids";
    CLOCK_MAY_STOP = "its clock may stop while it is not running, as in a VM";
    confirm_host_off(host: Word) =
        "after verifying that it is powered off, run `quorate host fence {host} --confirm-off`";
    CORRECT_FENCE_DEVICE = "correct the address or plug with `quorate fence-device create`";
    CPU_MODEL_REPORT_INVALID = "a host must report each CPU model at most once, and none that every host supports";
    devices_not_verified(why: Cause) = "not verified: {why}";
    // The storage and backup workers of hostd write this prefix.
    failed_on_host(host: Word, why: Cause) = "on {host}: {why}";
    FAILOVER_BY_LEASE = "if it fails, its highly available guests restart elsewhere within 30 seconds";
    failover_by_power(devices: Text) =
        "if it fails, {devices} powers it off, and its highly available guests restart elsewhere";
    failover_by_short_lease(seconds: Word) =
        "if it fails, its highly available guests restart elsewhere in about {seconds} s";
    failover_profile_unconfirmed(profile: Word) =
        "it has not confirmed the failover profile {profile} yet, which takes about 10 s while its hostd runs";
    failover_profile_watchdog_outdated(profile: Word) =
        "its quorate-watchdog has not switched to the failover profile {profile}, so reboot the host if it was \
         upgraded since its last boot";
    failover_manual(why: Cause) = "if it fails, its guests need manual fencing: {why}";
    FENCE_AGENT_INVALID = "must be the name of a fence agent, such as fence_ipmilan";
    fence_agent_misspelled(agent: Word, name: Word) =
        "{agent} is not installed; did you mean {name}? If not, install it on every host";
    fence_agent_without_power(agent: Word) =
        "{agent} does not power a host off, so its guests could keep running; use a power fence agent";
    fence_check_failed(devices: Text, host: Word) =
        "fence device {devices} failed its last check; run `quorate fence-device test {host}`";
    fence_device_duplicate(device: Word, host: Word) =
        "it has the address and plug of device {device} of host {host}, and would power that host off; correct the \
         address or plug, or delete the other device first";
    fence_device_not_found(host: Word, device: Text) = "host {host} has no fence device named {device}";
    fence_device_of_other_host(value: Text, other: Word, host: Word) =
        "{value} is the name or an address of host {other}, not of host {host}; correct the address or plug, or, if \
         the outlet is only mislabeled, specify its number";
    fence_device_reported_off(device: Word) = "{device} reported the running host as off";
    fence_device_shares_plug(device: Word, host: Word) =
        "it shares a plug or BMC with device {device}, which reported the running host as off; if you have checked \
         that the new definition controls only this host, run `quorate fence-device delete {host} {device}` first";
    FENCE_DEVICE_SWAP_UNDETECTED =
        "tests cannot detect devices that are swapped between running hosts, so power each host off once in \
         maintenance";
    fence_device_unverified(device: Word) = "{device} has not reported the running host as on yet";
    fence_devices_failed(why: Cause) = "its fence devices failed: {why}";
    FENCE_FAMILY_INVALID = "family must be auto, ipv4 or ipv6";
    fence_option_forbidden(option: Word, why: Cause) = "{option} is not allowed: {why}";
    FENCE_OPTION_HIDES_WRONG_PLUG = "a wrong plug would be reported as a powered-off host";
    fence_option_invalid(option: Text, agent: Word) = "{option} is not a fence agent option; see `man {agent}`";
    fence_option_is_flag(agent: Word, option: Word, value: Text) =
        "{agent} would ignore {option}={value}, because {option} is a flag; use 1 or 0";
    fence_option_is_secret(option: Word) =
        "{option} would be readable by all users; pass it as a secret (`--password-file`)";
    FENCE_OPTION_LOGS_PASSWORDS = "it writes passwords into logs";
    FENCE_OPTION_RUNS_COMMANDS = "it specifies commands that would run as root on other hosts";
    FENCE_OPTION_SETS_ACTION = "Quorate chooses the action and the method";
    fence_option_unknown(agent: Word, option: Word) = "{agent} has no option {option}";
    fence_options_conflict(first: Word, second: Word) =
        "{first} and {second} are the same option, with different values; specify only one of them";
    FENCE_PORT_INVALID = "ipport must be 1 to 65535";
    fence_test_failed(device: Word) = "{device} failed its last test";
    fence_test_passed(device: Word) = "{device} passed its last test";
    fence_test_pending(device: Word) = "{device} has not passed a test yet";
    fence_test_reported_off(device: Word) = "{device} failed a test by reporting the running host as off";
    fencing_disarmed(seq: Word) = "fencing is disarmed since seq {seq}; enable it with `quorate site fencing arm`";
    FENCING_EVIDENCE_UNSUPPORTED = "the leader cannot establish this kind of fencing evidence";
    generation_stale(current: Word, requested: Word) =
        "the site is at generation {current}, which does not precede {requested}";
    guest_count(count: Word) = "{count} guests";
    HA_NOT_ACTIVE =
        "HA is not active for the running guest yet; if this persists, finish any upgrade, then migrate or restart \
         the VM";
    host_address_changed(host: Word, current: Word, recorded: Word) =
        "host {host} now has the address {current}, but the other hosts connect to its recorded address {recorded}";
    host_address_in_use(address: Word, host: Word) = "{address} is the address of host {host}";
    host_fenced_repeatedly(count: Word, command: Text) =
        "it was fenced {count} times within an hour, and stays powered off; after repairing it, run {command}";
    host_has_local_domain(domain: Word) =
        "storage domain {domain} is local to it; move its disks, then run `quorate storage delete {domain} --force`";
    host_has_permits(count: Word) = "{count} VMs still hold a permit on it; stop them first";
    host_has_suspended_vm(vm: Word) =
        "VM {vm} is suspended on it; resume it with `quorate vm start {vm}`, or discard its saved memory with `quorate \
         vm stop {vm} --power-off`";
    HOST_IS_LAST = "it is the only host in the site; stop hostd and delete `identity`, `raft` and `marks` in its data directory instead";
    HOST_KEY_DUPLICATE = "another host has this key pair; was its state directory copied?";
    host_needs_maintenance(host: Word) = "put it into maintenance first: `quorate host maintenance {host}`";
    HOST_NETWORK_CHANGING = "its network is being changed; if that has cut it off, it rolls back and returns by itself";
    HOST_NEVER_REPORTED = "it has never reported, so no guests run on it";
    host_not_fenceable(host: Word, why: Cause) = "host {host} cannot be fenced: {why}";
    HOST_NOT_POWERED_OFF = "its fence devices have not powered it off";
    HOST_ONLY_SUSPECTED = "it stopped responding only moments ago; retry in 10 seconds";
    host_still_responding(host: Word) =
        "it is responding, so it is not powered off; to evacuate it, run `quorate host maintenance {host}`";
    HOST_STILL_SPM = "it is the SPM, and releases that role within seconds of entering maintenance; try again";
    HOST_TOPOLOGY_INVALID = "a node or CPU is repeated or out of range, or a core has no CPU";
    HOST_UPGRADE_QUEUED = "it is queued in a site upgrade; to cancel that, run `quorate site upgrade --stop`";
    HOST_UPGRADING = "it is being upgraded; wait for the upgrade to finish";
    join_options_changed(flag: Word) = "this machine started its join {flag} --witness; retry with the same options";
    joining_host_outdated(level: Word) = "this site is at feature level {level}; install a newer quorate on the host";
    kdump_device_exists(device: Word) = "the host already has the kdump device {device}; use that name to change it";
    kdump_timeout_out_of_range(option: Word, min: Word, max: Word) = "{option} must be {min} to {max} seconds";
    kdump_wait(message_s: Word, dump_s: Word) =
        "a power-off waits {message_s} s for a kdump message, and then up to {dump_s} s for the dump";
    KDUMP_WITH_SECRETS = "fence_kdump accepts none; use --option";
    // The preflight check of hostd writes this text.
    kvm_unavailable(device: Word, why: Cause) =
        "cannot open {device}: {why}; enable virtualization in the firmware, and load kvm_intel or kvm_amd";
    NIC_REPORT_TOO_LARGE = "the report has too many NICs, or too many addresses on one NIC";
    NO_ELIGIBLE_FAILOVER_HOST = "no other host satisfies its affinity groups, labels, networks and CPU model";
    no_failover(why: Cause) = "if it fails, no guest restarts elsewhere: {why}";
    NO_FAILOVER_HOST = "no other host of the cluster is up and accepts guests";
    no_fence_device(host: Word) =
        "it has no fence device; add one with `quorate fence-device create {host} NAME --agent fence_ipmilan ...`";
    NO_FENCE_PROXY = "no other host is up to act as a proxy for its fence device";
    NO_POWER_FENCE_DEVICE =
        "it has no fence device that controls its power; add one with `quorate fence-device create`";
    no_verified_fence_device(why: Cause, advice: Cause) = "its fence devices are not verified ({why}); {advice}";
    NO_WATCHDOG = "it has no watchdog to reset it";
    ONE_GUEST = "1 guest";
    ONLY_WITNESS_REMAINS = "only a witness would remain, which cannot run the site; join another host first";
    partition_predicted(lost: Word, all: Word) =
        "{lost} of {all} hosts would then be unreachable, which suggests a network failure (hosts in maintenance do not \
         count)";
    partition_suspected(lost: Word, all: Word) =
        "{lost} of {all} hosts are unreachable, which suggests a network failure";
    power_off_host_has_guests(guests: Reason, host: Word) =
        "it is responding and has {guests}; evacuate it first with `quorate host maintenance {host}`";
    POWER_RELEASE_NEEDS_DEVICE = "release class `power` requires a fence device";
    QUORUM_AT_RISK =
        "the site would have no quorum without it; bring another host online, and in a site of two hosts move the \
         vote with `quorate host maintenance`";
    quorum_needs_host(host: Word) = "the site has no quorum without host {host}";
    quorum_voters_down(hosts: Text) =
        "the site would have no quorum without it, because other voters are down or stopping ({hosts}); bring them \
         back online, or delete them first";
    record_host_address(host: Word, address: Word) =
        "run `quorate host set {host} --address {address}` on another host, or restore the address in its hostd.toml";
    secret_too_long(max: Word) = "a secret can have at most {max} bytes";
    single_voter(host: Word) =
        "host {host} is the only voter: while it is down, no guest restarts, and highly available guests with a lease \
         pause on all hosts; add a third host, or a witness with `quorate join --witness`";
    SPM_INELIGIBLE = "the SPM must be up, not in maintenance, and have an SPM priority of 0 or more";
    SPM_OUTSIDE_DATA_CENTER = "the SPM must be a host of its data center";
    SPM_PRIORITY_OUT_OF_RANGE = "must be -1 (never) or 0 to 10";
    test_fence_device(host: Word) = "while the host is up, run `quorate fence-device test {host}`";
    too_many_fence_devices(max: Word) = "a host can have at most {max} fence devices";
    too_many_hosts(max: Word) = "this release supports at most {max} hosts in a site";
    unprotected_vm_count(count: Word) = "not protected: {count} VMs, see `quorate status`";
    unprotected_vms(vms: Text) = "not protected: {vms}, see `quorate status`";
    unreachable_awaits_leases(guests: Reason) =
        "it is unreachable, with {guests} to restart elsewhere once the leases expire";
    unreachable_awaits_power_off(guests: Reason) =
        "it is unreachable, with {guests} to restart elsewhere once it is powered off";
    unreachable_blocked(guests: Reason, why: Cause) = "it is unreachable, with {guests} that must wait: {why}";
    UNREACHABLE_WITHOUT_GUESTS = "it is unreachable, and no guest is waiting for failover";
    unreachable_without_ha(guests: Reason) =
        "it is unreachable, with {guests} without HA that may still be running there";
    unreachable_without_leases(guests: Reason) = "it is unreachable, with {guests} that lease expiry does not release";
    UPGRADE_HOST_NOT_NEXT = "it is not the next host to upgrade";
    UPGRADE_HOST_NOT_RESPONDING = "it is not responding; omit it, or bring it back online first";
    upgrade_host_offline(host: Word) = "host {host} must be back online first";
    upgrade_risks_quorum(hosts: Text) =
        "without {hosts} and one more host the site could lose quorum; bring it back online, or remove it from the \
         site";
    VOTER_RECEIVES_NO_LOG = "it receives no log entries, so the loss of another voter may cost the site its quorum";
    watchdog_not_resumed(host: Word) =
        "host {host} has not resumed its watchdog yet, which takes 12 s after `quorate site fencing arm`";
    WATCHDOG_SUSPENDED = "its watchdog is suspended since fencing was disarmed";
    WITNESS_CANNOT_BECOME_HOST = "a witness cannot become a host; delete it and join it again";
    witness_exists(host: Word) =
        "the site already has the witness {host}; to replace it, run `quorate host maintenance {host}` and `quorate \
         host delete {host}` first";
    WITNESS_IS_LEARNER = "it is a witness, but only a learner now: it does not vote, and runs no guests";
    WITNESS_ONLY_VOTES = "a witness can only vote; use another host of the site";
    WITNESS_VOTES = "it is a witness: it votes, and runs no guests";
}
