//! Reasons about projects and the isolation of tenants.

reasons! {
    ASSIGN_DURING_TASK = "a task is using it, so its project cannot change; wait for the task (`quorate task list`)";
    built_in_project_cluster(project: Word) =
        "the built-in project {project} has VMs only in its own cluster; choose that cluster or another project";
    cross_project_reference(object: Text) =
        "it would use {object} from outside its project; use an object of the same project, or assign both together";
    domain_not_granted(domain: Word) =
        "the copy would be on storage domain {domain}, which the project may not use; choose another domain, or ask a \
         site admin to grant it";
    domain_of_other_tenant(cluster: Word) =
        "another tenant administers it; choose another domain, or grant an admin of cluster {cluster} a role on it";
    EXPLAIN_OWN_VMS_ONLY = "both ends of the connection must be VMs of your projects; see `quorate vm list`";
    grant_required(scope: Cause) = "the project may not use {scope}; choose another, or ask a site admin to grant it";
    group_unavailable(group: Text) = "you have no security group {group}; see `quorate security-group list`";
    mac_of_host(mac: Word) = "{mac} belongs to an interface of a host; choose another, or omit it to generate one";
    mac_outside_pool(mac: Word) =
        "choosing {mac} outside the cluster's MAC pool needs the role admin on the network; omit it to generate one";
    NETWORK_OF_OTHER_PROJECT = "another project owns it; grant a network of the site";
    network_unavailable(network: Text) =
        "the project has no network {network}; see `quorate network list`, or ask a site admin to grant it";
    nic_lacks_required_group(nic: Word, group: Word) =
        "it requires security group {group}; add that group to NIC {nic}";
    nic_restricted(nic: Word) =
        "lifting the filter or rate limit of NIC {nic} needs the role admin on the network; ask a site admin";
    no_domain_for_project(project: Word) =
        "project {project} has no active domain; a site admin can grant one with `quorate project set {project}`";
    not_granted_to_project(project: Word) =
        "project {project} may not use it; a site admin can grant it with `quorate project set {project}`";
    PROJECT_BUILT_IN = "it is built into the cluster of the same name; change or delete that cluster";
    PROJECT_ADMIN_REQUIRED = "this needs the role admin on your project; ask one of its admins";
    PROJECT_REQUIRED = "the request names no project; choose one of yours with --project";
    REQUIRED_GROUP_OF_PROJECT =
        "a project owns it, so its members could change the rules; require a group of the site";
    required_group_missing(vms: Text, group: Word) =
        "a NIC of {vms} lacks security group {group}; add it with `quorate vm nic` first";
    SCOPE_REPOSITORY = "the backup repository";
    TASK_NOT_ASSIGNABLE = "it stays with the project that requested it; assign its VM or disk";
    VM_OF_OTHER_PROJECT = "a VM of another project";
}
