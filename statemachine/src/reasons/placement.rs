//! Reasons about clusters, affinity and scheduling.

reasons! {
    affinity_conflict(first: Word, second: Word, apart: Word, together: Text) =
        "{first} and {second} cannot have both anti-affinity (group {apart}) and affinity (group {together})";
    affinity_excludes_host(group: Word) = "group {group} excludes this host";
    affinity_group_full(max: Word) = "a group can have at most {max} VMs";
    AFFINITY_GROUP_WITHOUT_RULE = "the group has no rule; specify a VM policy or a host policy";
    AFFINITY_HOST_INSIDE = "the host is in the group";
    AFFINITY_HOST_OUTSIDE = "the host is not in the group";
    affinity_member_outside_cluster(name: Word, cluster: Word) = "{name} is not in the group's cluster {cluster}";
    affinity_requires_listed_hosts(group: Word) = "group {group} requires other hosts";
    affinity_requires_other_host(vm: Text, group: Word) =
        "{vm} runs there, and group {group} requires anti-affinity with it";
    affinity_requires_same_host(vm: Text, group: Word) =
        "{vm} is on another host, and group {group} requires affinity with it";
    affinity_unsatisfiable(vm: Word, groups: Text) = "no host for {vm} would satisfy the rules of {groups}";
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
    CLUSTER_WITHOUT_OTHER_HOSTS = "its cluster has no other host";
    copy_between_data_centers(domain: Word) =
        "it is in another data center than {domain}, so no host can copy between them; download and upload the disk, \
         or move a whole domain";
    CPU_VENDOR_DIFFERS = "its CPU is from a different vendor";
    data_center_change_domain_attached(domain: Word) =
        "it must be detached to change its data center; run `quorate storage detach {domain}`";
    DATA_CENTER_CHANGE_JOB_RUNNING =
        "it cannot change its data center while it runs a storage job; see `quorate job list`";
    data_center_change_local_disks(domain: Word) =
        "it cannot change its data center while its local domain {domain} has disks; move or delete them";
    DATA_CENTER_CHANGE_LOCAL_DOMAIN = "a local domain is always in the data center of its host";
    data_center_change_pool_template(pool: Word) =
        "it has the template of pool {pool}, whose VMs are in the first data center; delete the pool first";
    data_center_change_spm(host: Word) =
        "it cannot change its data center while it is the SPM; run `quorate host maintenance {host} --wait`";
    data_center_has_cluster(cluster: Word) = "it still has cluster {cluster}; run `quorate cluster delete {cluster}`";
    data_center_has_domain(domain: Word) = "it still has storage domain {domain}; move or delete that domain";
    data_center_last_host(domain: Word) =
        "it is the last host of its data center, which has storage domain {domain}; detach that domain first";
    disk_in_other_data_center(domain: Word) =
        "it is on storage domain {domain}, in another data center than the VM's cluster; choose a storage domain and a \
         cluster of one data center";
    evacuation_local_disk(vm: Word) =
        "it has a disk on a local storage domain, which `quorate vm migrate {vm}` copies to the new host";
    evacuation_nested(vm: Word) = "it uses nested virtualization and cannot be migrated; run `quorate vm stop {vm}`";
    evacuation_paused_on_error(vm: Word) =
        "it is paused on an error and cannot be migrated; see `quorate vm show {vm}`";
    evacuation_shutdown_timed_out(vm: Word) =
        "its guest did not shut down in time; shut it down from its console, or run `quorate vm stop {vm} --power-off` \
         and start it";
    HOST_IN_MAINTENANCE = "in maintenance";
    host_incoming_migrations(count: Word) = "{count} guests are already migrating to it";
    HOST_IS_SOURCE = "the guest already runs there";
    HOST_IS_WITNESS = "is a witness";
    host_lacks_cpu_model(model: Word) = "its CPU does not support model {model}";
    host_lacks_dedicated_cpus(wanted: Word, free: Word) =
        "{wanted} dedicated vCPUs requested, but its free cores hold {free}";
    host_lacks_guaranteed_memory(wanted: Word, free: Word, capacity: Word) =
        "guaranteed memory: {wanted} MiB needed, {free} of {capacity} MiB free";
    host_lacks_label(label: Word) = "it has no label {label}";
    host_lacks_memory(wanted: Word, free: Word, limit: Word) =
        "{wanted} MiB of memory requested, {free} of {limit} MiB free";
    host_lacks_mib(wanted: Word, free: Word, limit: Word) = "{wanted} MiB requested, {free} of {limit} MiB free";
    HOST_LACKS_SHARED_CPUS = "too few CPUs would remain for its shared guests";
    host_lacks_shared_threads(wanted: Word, shared: Word) =
        "{wanted} vCPUs requested, but only {shared} of its CPU threads are not dedicated";
    host_lacks_threads(wanted: Word, threads: Word) = "{wanted} vCPUs requested, but it has {threads} CPU threads";
    host_lacks_vcpus(wanted: Word, free: Word, limit: Word) = "{wanted} vCPUs requested, {free} of {limit} free";
    HOST_NOT_REPORTED = "has not reported yet";
    HOST_NOT_RESPONDING = "is not responding";
    HOST_OVERLOADED = "its CPUs have been overloaded for minutes";
    HOST_RESERVED_FOR_HA = "its capacity is reserved for HA failover";
    HOST_SHUTTING_DOWN = "is shutting down";
    more_hosts(count: Word) = "and {count} more hosts";
    NAME_LIKE_ID = "must not have the format of an id";
    no_host_fits(vm: Word, why: Cause) = "no host can run VM {vm}: {why}";
    no_numa_node_fits(vcpus: Word, kind: Word, mib: Word, memory: Text, node: Word) =
        "no NUMA node has {vcpus} {kind} vCPUs and {mib} MiB of {memory} free for guest node {node}";
    NUMA_TOPOLOGY_NOT_REPORTED = "it has not reported its NUMA topology";
    ONE_MORE_HOST = "and 1 more host";
    OTHER_HOST_REQUESTED = "another host was requested";
    PASSTHROUGH_CPU_DIFFERS = "the guest uses host CPU passthrough, and this host has a different CPU";
    percent_out_of_range(max: Word) = "must be 100 to {max} percent";
    PRIORITY_OUT_OF_RANGE = "must be 1 to 100";
    shared_guest_lacks_cpus(vcpus: Word) =
        "too few CPUs would remain for its shared guests, one of which has {vcpus} vCPUs";
    START_FAILED_ON_HOST = "the VM failed to start there";
    too_many_affinity_groups(max: Word) = "a site can have at most {max} affinity groups";
    too_many_clusters(max: Word) = "a site can have at most {max} clusters";
    too_many_data_centers(max: Word) = "a site can have at most {max} data centers";
    too_many_items(max: Word) = "at most {max} are allowed";
    too_many_probes(max: Word) = "a VM can have at most {max} probes";
    TSC_FREQUENCY_DIFFERS = "its TSC has a different frequency, and cannot be scaled";
    vm_affinity_group_limit(vm: Word, max: Word) = "{vm} is already in {max} groups, which is the limit";
    VM_STARTING = "it is still starting";
}
