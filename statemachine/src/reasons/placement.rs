//! Reasons about clusters, affinity and scheduling.

reasons! {
    AFFINITY_GROUP_WITHOUT_RULE = "the group has no rule; specify a VM policy or a host policy";
    AFFINITY_HOST_INSIDE = "the host is in the group";
    AFFINITY_HOST_OUTSIDE = "the host is not in the group";
    affinity_vm_apart(vm: Word) = "{vm} is on another host";
    affinity_vm_together(vm: Word) = "{vm} is on the same host";
    cluster_change_host_runs_vms(host: Word) =
        "it cannot change its cluster while it runs VMs; run `quorate host maintenance {host} --wait`";
    cluster_change_job_running(job: Word) =
        "it cannot change its cluster while it runs a job of a VM; run `quorate job wait {job}`";
    cluster_change_vm_in_group(group: Word) =
        "it is in affinity group {group} of its cluster; remove it with `quorate affinity set {group}`";
    cluster_change_vm_in_pool(pool: Word) =
        "it belongs to pool {pool}, whose VMs stay in the default cluster; clone it instead";
    cluster_change_vm_running(vm: Word) = "it must be stopped to change its cluster; run `quorate vm stop {vm}`";
    cluster_change_vm_suspended(vm: Word) =
        "it cannot change its cluster while VM {vm} is suspended on it; start or power off that VM";
    CLUSTER_CPU_NESTED = "host-nested prevents migration; set it on the VMs that need it";
    cluster_cpu_unsupported(host: Word, model: Word) =
        "host {host} does not support the CPU model {model}; choose an older model, or another cluster for that host";
    cluster_has_affinity_group(group: Word) =
        "it still has affinity group {group}; run `quorate affinity delete {group}`";
    cluster_has_disk(disk: Word) = "it still has disk {disk}; delete the disk, or attach it to a VM of another cluster";
    cluster_has_host(host: Word) = "it still has host {host}; run `quorate host set {host} --cluster NAME`";
    cluster_has_vm(vm: Word) = "it still has VM {vm}; delete the VM, or run `quorate vm set {vm} --cluster NAME`";
    CLUSTER_IN_MAINTENANCE = "the cluster is in maintenance and starts highly available VMs only";
    CLUSTER_IS_DEFAULT = "it is the default cluster, which new hosts join; rename it instead";
    CLUSTER_WITHOUT_HOSTS = "its cluster has no host";
    HOST_IN_MAINTENANCE = "in maintenance";
    HOST_IS_SOURCE = "the guest already runs there";
    HOST_IS_WITNESS = "is a witness";
    host_lacks_cpu_model(model: Word) = "its CPU does not support model {model}";
    host_lacks_label(label: Word) = "it has no label {label}";
    host_lacks_memory(wanted: Word, free: Word, limit: Word) =
        "{wanted} MiB of memory requested, {free} of {limit} MiB free";
    host_lacks_mib(wanted: Word, free: Word, limit: Word) = "{wanted} MiB requested, {free} of {limit} MiB free";
    host_lacks_threads(wanted: Word, threads: Word) = "{wanted} vCPUs requested, but it has {threads} CPU threads";
    host_lacks_vcpus(wanted: Word, free: Word, limit: Word) = "{wanted} vCPUs requested, {free} of {limit} free";
    HOST_NOT_REPORTED = "has not reported yet";
    HOST_NOT_RESPONDING = "is not responding";
    HOST_SHUTTING_DOWN = "is shutting down";
    more_hosts(count: Word) = "and {count} more hosts";
    NAME_LIKE_ID = "must not have the format of an id";
    no_host_fits(vm: Word, why: Cause) = "no host can run VM {vm}: {why}";
    ONE_MORE_HOST = "and 1 more host";
    percent_out_of_range(max: Word) = "must be 100 to {max} percent";
    too_many_clusters(max: Word) = "a site can have at most {max} clusters";
}
