//! Reasons about hosts, quorum and fencing.

reasons! {
    CLOCK_MAY_STOP = "its clock may stop while it is not running, as in a VM";
    confirm_host_off(host: Word) =
        "after verifying that it is powered off, run `quorate host fence {host} --confirm-off`";
    CORRECT_FENCE_DEVICE = "correct the address or plug with `quorate fence-device create`";
    devices_not_verified(why: Cause) = "not verified: {why}";
    FAILOVER_BY_LEASE = "if it fails, its highly available guests restart elsewhere within 30 seconds";
    failover_by_power(devices: Text) =
        "if it fails, {devices} powers it off, and its highly available guests restart elsewhere";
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
    fence_device_of_other_host(value: Text, other: Word, host: Word) =
        "{value} is the name or an address of host {other}, not of host {host}; correct the address or plug, or, if \
         the outlet is only mislabeled, specify its number";
    fence_device_reported_off(device: Word) = "{device} reported the running host as off";
    fence_device_shares_plug(device: Word, host: Word) =
        "it shares a plug or BMC with device {device}, which reported the running host as off; if you have checked \
         that the new definition controls only this host, run `quorate fence-device delete {host} {device}` first";
    fence_device_unverified(device: Word) = "{device} has not reported the running host as on yet";
    fence_devices_failed(why: Cause) = "its fence devices failed: {why}";
    fence_option_is_flag(agent: Word, option: Word, value: Text) =
        "{agent} would ignore {option}={value}, because {option} is a flag; use 1 or 0";
    fence_option_unknown(agent: Word, option: Word) = "{agent} has no option {option}";
    fence_test_failed(device: Word) = "{device} failed its last test";
    fence_test_passed(device: Word) = "{device} passed its last test";
    fence_test_pending(device: Word) = "{device} has not passed a test yet";
    fence_test_reported_off(device: Word) = "{device} failed a test by reporting the running host as off";
    fencing_disarmed(seq: Word) = "fencing is disarmed since seq {seq}; enable it with `quorate fencing arm`";
    guest_count(count: Word) = "{count} guests";
    HA_NOT_ACTIVE =
        "HA is not active for the running guest yet; if this persists, finish any upgrade, then migrate or restart \
         the VM";
    host_address_changed(host: Word, current: Word, recorded: Word) =
        "host {host} now has the address {current}, but the other hosts connect to its recorded address {recorded}";
    host_fenced_repeatedly(count: Word, command: Text) =
        "it was fenced {count} times within an hour, and stays powered off; after repairing it, run {command}";
    HOST_IS_LAST = "it is the only host in the site; stop hostd and delete its state instead";
    host_needs_maintenance(host: Word) = "put it into maintenance first: `quorate host maintenance {host}`";
    HOST_NETWORK_CHANGING = "its network is being changed; if that has cut it off, it rolls back and returns by itself";
    HOST_NEVER_REPORTED = "it has never reported, so no guests run on it";
    host_not_fenceable(host: Word, why: Cause) = "host {host} cannot be fenced: {why}";
    HOST_ONLY_SUSPECTED = "it stopped responding only moments ago; retry in 10 seconds";
    host_still_responding(host: Word) =
        "it is responding, so it is not powered off; to evacuate it, run `quorate host maintenance {host}`";
    HOST_UPGRADE_QUEUED = "it is queued in a site upgrade; to cancel that, run `quorate site upgrade --stop`";
    HOST_UPGRADING = "it is being upgraded; wait for the upgrade to finish";
    kdump_device_exists(device: Word) = "the host already has the kdump device {device}; use that name to change it";
    kdump_wait(message_s: Word, dump_s: Word) =
        "a power-off waits {message_s} s for a kdump message, and then up to {dump_s} s for the dump";
    KDUMP_WITH_SECRETS = "fence_kdump accepts none; use --option";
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
    partition_suspected(lost: Word, all: Word) =
        "{lost} of {all} hosts are unreachable, which suggests a network failure";
    power_off_host_has_guests(guests: Reason, host: Word) =
        "it is responding and has {guests}; evacuate it first with `quorate host maintenance {host}`";
    QUORUM_AT_RISK =
        "the site would have no quorum without it; bring another host online, and in a site of two hosts move the \
         vote with `quorate host maintenance`";
    quorum_needs_host(host: Word) = "the site has no quorum without host {host}";
    quorum_voters_down(hosts: Text) =
        "the site would have no quorum without it, because other voters are down or stopping ({hosts}); bring them \
         back online, or delete them first";
    record_host_address(host: Word, address: Word) =
        "run `quorate host set {host} --address {address}` on another host, or restore the address in its hostd.toml";
    single_voter(host: Word) =
        "host {host} is the only voter: while it is down, no guest restarts, and highly available guests with a lease \
         pause on all hosts; add a third host, or a witness with `quorate join --witness`";
    SPM_INELIGIBLE = "the SPM must be up, not in maintenance, and have an SPM priority of 0 or more";
    storage_release_not_implemented(vms: Cause) =
        "there is no failover for {vms}, because release class `storage` is not implemented";
    test_fence_device(host: Word) = "while the host is up, run `quorate fence-device test {host}`";
    too_many_fence_devices(max: Word) = "a host can have at most {max} fence devices";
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
    UPGRADE_HOST_NOT_RESPONDING = "it is not responding; omit it, or bring it back online first";
    VOTER_RECEIVES_NO_LOG = "it receives no log entries, so the loss of another voter may cost the site its quorum";
    watchdog_not_resumed(host: Word) =
        "host {host} has not resumed its watchdog yet, which takes 12 s after `quorate fencing arm`";
    WATCHDOG_SUSPENDED = "its watchdog is suspended since fencing was disarmed";
    WITNESS_IS_LEARNER = "it is a witness, but only a learner now: it does not vote, and runs no guests";
    WITNESS_VOTES = "it is a witness: it votes, and runs no guests";
}
