import { sentences } from "./event-text.ts";
import { projectsInEnglish } from "./projects-en.ts";

const STATUSES: Record<string, string> = {
  powering_up: "is powering up",
  up: "is up",
  paused_lease: "was paused because its lease expired",
  paused_io: "was paused by a storage I/O error",
  paused_user: "is paused",
  powering_down: "is powering down",
};

export const EXITS: Record<string, string> = {
  guest_powered_off: "the guest shut down",
  powered_off: "powered off on request",
  guest_fault: "the guest crashed",
  start_failed: "failed to start",
  lost: "the VMM exited unexpectedly",
  host_rebooted: "the host rebooted",
  host_gone: "the site was recovered without the host",
  host_fenced: "the host was fenced",
};

const NETWORK_STEPS: Record<string, string> = {
  trial: "started",
  awaits_confirmation: "awaits confirmation",
  confirmed: "confirmed",
  cancelled: "canceled",
};

const OWNED_KINDS: Record<string, string> = { ...projectsInEnglish.kinds, job: "Job", backup_task: "Backup task" };

const LEVELS: Record<string, string> = { enough: "sufficient", low: "low", critical: "critically low" };

const because = (detail: string) => (detail === "" ? "" : `: ${detail}`);

export const eventsInEnglish = sentences({
  SiteInitialised: ({ text }) => `Site ${text("name")} initialized`,
  DataCenterCreated: ({ text }) => `Data center ${text("name")} created`,
  ClusterCreated: ({ text }) => `Cluster ${text("name")} created`,
  EventsTrimmed: ({ text }) => `Events up to seq ${text("upto")} expired`,
  FeatureLevelActivated: ({ text }) => `Feature level ${text("level")} activated`,
  VoterCountChanged: ({ text }) => `Maximum number of voters set to ${text("voters")}`,
  SiteRecovered: ({ host }) => <>Site recovered from host {host}</>,
  ClusterMigrationPolicyChanged: ({ cluster }) => `Migration policy of cluster ${cluster} updated`,
  FencingSwitched: ({ text }) => (text("armed") === "true" ? "Fencing armed" : "Fencing disarmed"),
  TokenCreated: ({ text }) => `Token ${text("token")} created (${text("purpose")})`,
  TokenRevoked: ({ text }) => `Token ${text("token")} revoked`,
  SignedIn: ({ text }) => `Signed in to the portal (${text("purpose")})`,
  UserDefined: ({ text }) => `User ${text("user")} created or updated`,
  UserRemoved: ({ text }) => `User ${text("user")} deleted`,
  SiteCertificateChanged: ({ text }) => `Portal certificate set, issued by ${text("certificate.issuer")}`,
  SiteCertificateRemoved: () => "Portal certificate deleted",
  TotpEnabled: ({ text }) => `Two-factor authentication enabled for ${text("user")}`,
  TotpDisabled: ({ text }) => `Two-factor authentication disabled for ${text("user")}`,
  TotpCodeAccepted: ({ text }) => `Authentication code of ${text("user")} accepted`,
  TotpCodeRejected: ({ text }) => `Wrong authentication code entered for ${text("user")}`,
  RecoveryCodeUsed: ({ text }) => `Recovery code of ${text("user")} used`,
  RecoveryCodesReplaced: ({ text }) => `Recovery codes of ${text("user")} replaced`,
  TokenAssigned: ({ text }) => `Token ${text("token")} assigned to ${text("user")}`,
  TokenCreatorRecorded: ({ text }) => `Token ${text("token")} created by ${text("user")}`,
  DirectoryEntryChanged: ({ text }) => `Directory entry of ${text("user")} updated: ${text("entry.name")}`,
  UserAccessRevoked: ({ text }) => `Sessions and tokens of ${text("user")} revoked${because(text("reason"))}`,
  RequestFailed: ({ text }) => `Request ${text("operation")} by ${text("caller")} failed${because(text("reason"))}`,
  SignInFailed: ({ text }) => `Sign-in of ${text("user") || "an unknown user"} from ${text("address")} failed${because(text("reason"))}`,
  AuditRecordsDropped: ({ text, host }) => (
    <>
      {text("count")} more failed requests on {host} were not recorded
    </>
  ),
  RoleGranted: ({ binding }) => `Permission added: ${binding()}`,
  RoleRevoked: ({ binding }) => `Permission removed: ${binding()}`,
  DirectoryDefined: ({ text }) => `Directory ${text("name")} created or updated`,
  DirectoryFiltersChanged: ({ text }) => `Filters of directory ${text("name")} updated`,
  GroupMadeCaseSensitive: ({ text }) => `Group ${text("group")} is matched case-sensitively`,
  DirectoryRemoved: ({ text }) => `Directory ${text("name")} deleted`,
  TokenUsed: ({ text, host }) => (
    <>
      Join token {text("token")} used by host {host}
    </>
  ),
  HostJoined: ({ host }) => <>Host {host} joined</>,
  CertificateIssued: ({ host }) => <>Certificate issued for host {host}</>,
  HostReported: ({ host }) => <>Host {host} reported its capabilities</>,
  HostRebooted: ({ host }) => <>Host {host} rebooted</>,
  HostSuspected: ({ host }) => <>Host {host} missed heartbeats</>,
  HostUnreachable: ({ host }) => <>Host {host} is not responding</>,
  HostRecovered: ({ host }) => <>Host {host} is responding again</>,
  HostMaintenanceRequested: ({ host }) => <>Host {host} is entering maintenance</>,
  HostActivated: ({ host }) => <>Host {host} activated</>,
  HostRemoved: ({ host }) => <>Host {host} deleted</>,
  HostSpmPriorityChanged: ({ host, text }) => (
    <>
      SPM priority of host {host} set to {text("priority")}
    </>
  ),
  HostFailureDomainChanged: ({ host, text }) => (
    <>
      Failure domain of host {host} {text("domain") ? `set to ${text("domain")}` : "cleared"}
    </>
  ),
  HostProcessorReported: ({ host }) => <>Host {host} reported its CPU capabilities</>,
  HostRenamed: ({ host, text }) => (
    <>
      Host {host} renamed to {text("name")}
    </>
  ),
  HostAddressChanged: ({ host, text }) => (
    <>
      Address of host {host} set to {text("address")}
    </>
  ),
  HostShutdownBegan: ({ host }) => <>Host {host} is shutting down</>,
  HostFenced: ({ host }) => <>Host {host} fenced</>,
  FenceDevicesChanged: ({ host }) => <>Fence devices of host {host} updated</>,
  FenceDeviceChecked: ({ host, text }) => (
    <>
      Fence device {text("device")} reported running host {host} as powered {text("power")}
    </>
  ),
  FenceDeviceHealthChanged: ({ host, text }) => (
    <>
      Fence device {text("device")} of host {host} {text("is_failing") === "true" ? "failed its check" : "recovered"}
    </>
  ),
  HostWatchdogChanged: ({ host, text }) => (
    <>
      Watchdog of host {host} {text("is_suspended") === "true" ? "suspended" : "resumed"}
    </>
  ),
  HostServiceChanged: ({ host, text }) => (
    <>
      hostd on host {host} {text("is_stopped") === "true" ? "stopped" : "started"}
    </>
  ),
  HostPowerOrdered: ({ host, text }) => (
    <>
      Power-{text("action")} of host {host} requested
    </>
  ),
  HostPowerAnswered: ({ host, text }) => (
    <>
      Power operation on host {host} {text("outcome") === "done" ? "completed" : `failed${because(text("outcome.failed"))}`}
    </>
  ),
  HostLabelsChanged: ({ host }) => <>Labels of host {host} updated</>,
  HostLoadReported: ({ host, text }) => (
    <>
      CPU load of host {host} is {text("busy") === "true" ? "high" : "back to normal"}
    </>
  ),
  HostGuestsCalledBack: ({ host }) => <>Failback of VMs to host {host} requested</>,
  HostUpgradeBegan: ({ host }) => <>Upgrade of host {host} started</>,
  HostUpgradeEnded: ({ host, text }) => (
    <>
      Upgrade of host {host} {text("failure") ? `failed: ${text("failure")}` : "completed"}
    </>
  ),
  HostMachineReported: ({ host }) => <>Host {host} reported its hardware</>,
  HostTopologyReported: ({ host }) => <>Host {host} reported its NUMA topology</>,
  LeaderChanged: ({ host }) => <>Host {host} elected leader</>,
  VmDefined: ({ vm }) => <>VM {vm} created</>,
  VmRenamed: ({ vm, text }) => (
    <>
      VM {vm} renamed to {text("name")}
    </>
  ),
  VmSpecChanged: ({ vm }) => <>VM {vm} updated</>,
  VmRunStrategyChanged: ({ vm, text }) => (
    <>
      Run strategy of VM {vm} set to {text("run_strategy")}
    </>
  ),
  VmDeleted: ({ vm }) => <>VM {vm} deleted</>,
  VmDesiredChanged: ({ vm, choice }) => (
    <>
      {choice("desired") === "Running" ? "Start" : "Stop"} of VM {vm} requested
    </>
  ),
  VmDesiredReset: ({ vm }) => <>Reset of VM {vm} requested</>,
  VmPlaced: ({ vm }) => <>Host selected for VM {vm}</>,
  VmPinned: ({ vm, host }) => (
    <>
      CPUs or NUMA nodes of host {host} booked for VM {vm}
    </>
  ),
  VmRunOnceChanged: ({ vm }) => <>Run-once settings of VM {vm} updated</>,
  VmRunOnceInitialized: ({ vm }) => <>Initialization of VM {vm} set for this run only</>,
  VmPermitChanged: ({ vm }) => <>Release class of running VM {vm} updated</>,
  VmPermitGranted: ({ vm, host }) => (
    <>
      VM {vm} started on {host}
    </>
  ),
  VmPermitReleased: ({ vm }) => <>VM {vm} released from its host</>,
  VmObservedStatus: ({ vm, text }) => (
    <>
      VM {vm} {STATUSES[text("status")] ?? text("status")}
    </>
  ),
  VmObservedExit: ({ vm, text }) => (
    <>
      VM {vm} is down ({EXITS[text("reason")] ?? text("reason")}){because(text("detail").replace(/\n.*/s, ""))}
    </>
  ),
  VmObservedGuest: ({ vm }) => <>Guest agent data of VM {vm} updated</>,
  VmDesiredPause: ({ vm, text }) => (
    <>
      {text("paused") === "true" ? "Pause" : "Resume"} of VM {vm} requested
    </>
  ),
  VmObservedDiskFault: ({ vm, choice }) => (
    <>
      VM {vm} {choice("fault") ? "has" : "recovered from"} a disk I/O error
    </>
  ),
  VmDesiredDevices: ({ vm }) => <>Device change on VM {vm} requested</>,
  VmObservedDevice: ({ vm, text }) => (
    <>
      Device {text("device")} of VM {vm} changed state
    </>
  ),
  VmDesiredMemory: ({ vm, mib }) => (
    <>
      Memory target of VM {vm} set to {mib("mib")}
    </>
  ),
  VmSchedulingChanged: ({ vm }) => <>Scheduling settings of VM {vm} updated</>,
  VmObservedUnwell: ({ vm, text }) => (
    <>
      VM {vm} failed its liveness probe{because(text("detail"))}
    </>
  ),
  MigrationStarted: ({ vm, hostOf }) => (
    <>
      Migration of VM {vm} from {hostOf("from")} to {hostOf("to")} started
    </>
  ),
  MigrationProgressed: ({ vm }) => <>Migration of VM {vm} in progress</>,
  MigrationCommitted: ({ vm, hostOf }) => (
    <>
      VM {vm} migrated to {hostOf("to")}
    </>
  ),
  MigrationAborted: ({ vm, hostOf, text }) => (
    <>
      Migration of VM {vm} from {hostOf("from")} to {hostOf("to")} aborted{because(text("detail"))}
    </>
  ),
  SuspensionStarted: ({ vm }) => <>VM {vm} is being suspended</>,
  SuspensionCompleted: ({ vm }) => <>VM {vm} suspended</>,
  SuspensionAborted: ({ vm, text }) => (
    <>
      Suspension of VM {vm} aborted{because(text("detail"))}
    </>
  ),
  SuspensionDiscarded: ({ vm }) => <>Saved memory of VM {vm} discarded</>,
  SpmGranted: ({ host }) => <>Host {host} became the SPM</>,
  SpmReleased: ({ host }) => <>Host {host} is no longer the SPM</>,
  AffinityGroupDefined: ({ text }) => `Affinity group ${text("definition.name")} created or updated`,
  AffinityGroupRemoved: () => "Affinity group deleted",
  ClusterSchedulingChanged: ({ cluster }) => `Scheduling policy of cluster ${cluster} updated`,
  SiteUpgradeOrdered: ({ text }) => (text("hosts") === "[]" ? "Rolling upgrade stopped" : "Rolling upgrade requested"),
  WebhookDefined: ({ text }) => `Webhook ${text("name")} created or updated`,
  WebhookRemoved: ({ text }) => `Webhook ${text("name")} deleted`,
  WebhookDelivered: ({ text }) => `Delivery position of webhook ${text("name")} set to seq ${text("upto")}`,
  NetworkDefined: ({ text }) => `Network ${text("name")} created or updated: ${text("definition.subnet")}, MTU ${text("definition.mtu")}`,
  NetworkRemoved: ({ text }) => `Network ${text("name")} deleted`,
  AddressAssigned: ({ vm, text }) => (
    <>
      Address {text("ip")} on network {text("network")} assigned to NIC {text("nic")} of VM {vm}
    </>
  ),
  AddressReleased: ({ vm, text }) => (
    <>
      Address {text("ip")} on network {text("network")} released by NIC {text("nic")} of VM {vm}
    </>
  ),
  HostOverlayChanged: ({ host, overlay }) => {
    const { errors, noLink, unreachable } = overlay();
    return (
      <>
        Network status of host {host} updated{errors && `; failed networks: ${errors}`}
        {noLink && `; networks without a link: ${noLink}`}
        {unreachable && `; unreachable hosts: ${unreachable}`}
      </>
    );
  },
  HostFirewallRestored: ({ host }) => <>NAT rules of host {host} reloaded after other software deleted them</>,
  PhysicalNetworkDefined: ({ text }) => {
    const segment = text("definition.vlan") ? `VLAN ${text("definition.vlan")}` : "untagged";
    return `Network ${text("name")} created or updated: ${segment}, MTU ${text("definition.mtu")}`;
  },
  VmLinkChanged: ({ vm, text }) => (
    <>
      Link of NIC {text("nic")} of VM {vm} set {text("is_up") === "true" ? "up" : "down"}
    </>
  ),
  MacPoolChanged: ({ cluster, text }) => `MAC pool of cluster ${cluster} ${text("ranges") === "[]" ? "deleted" : "created or updated"}`,
  MacAssigned: ({ vm, text }) => (
    <>
      MAC address {text("mac")} assigned to NIC {text("nic")} of VM {vm}
    </>
  ),
  SecurityGroupDefined: ({ text }) => `Security group ${text("name")} created or updated`,
  SecurityGroupRemoved: ({ text }) => `Security group ${text("name")} deleted`,
  NicPolicyChanged: ({ vm, text }) => (
    <>
      Security groups, rate limits or mirroring of NIC {text("nic")} of VM {vm} changed
    </>
  ),
  NicCaptureStarted: ({ vm, text }) => (
    <>
      Packet capture started on NIC {text("nic")} of VM {vm}
    </>
  ),
  HostNetworkChangeRequested: ({ host, text }) => (
    <>
      {text("change.config.interfaces") === "{}" ? "Release of the interfaces" : "Network change"} of host {host} requested
    </>
  ),
  HostNetworkChangeAdvanced: ({ host, text }) => (
    <>
      Network change of host {host} {NETWORK_STEPS[text("step")] ?? text("step")}
    </>
  ),
  HostNetworkChangeEnded: ({ host, text }) => (
    <>
      Network change of host {host} {text("failure") ? `failed: ${text("failure")}` : "succeeded"}
    </>
  ),
  HostNetworkReported: ({ host, text }) => (
    <>
      Host {host} reported its network configuration{text("status.is_restored") === "true" && "; restored after a reboot"}
      {text("status.edited.0") && "; files were modified on the host"}
    </>
  ),
  NetworkRoleChanged: ({ cluster, text }) =>
    `Network role ${text("role")} of cluster ${cluster} ${text("subnet") ? `set to ${text("subnet")}` : "deleted"}`,
  MigrationNetworkBypassed: ({ vm, host, text }) => (
    <>
      Migration of VM {vm} to {host} used the management network instead of the migration network{because(text("why"))}
    </>
  ),
  PortForwardCreated: ({ vm, text }) => (
    <>
      Port {text("protocol")}/{text("port")} forwarded to port {text("target_port")} of NIC {text("nic")} of VM {vm}
    </>
  ),
  PortForwardRemoved: ({ vm, text }) => (
    <>
      Port forward {text("protocol")}/{text("port")} of VM {vm} deleted
    </>
  ),
  FloatingRangeChanged: ({ text }) =>
    `Floating IP range of network ${text("network")} ${text("range") ? `set to ${text("range.first")}-${text("range.last")}` : "deleted"}`,
  FloatingIpCreated: ({ text }) => `Floating IP ${text("ip")} allocated on network ${text("network")}`,
  FloatingIpAttached: ({ vm, text }) => (
    <>
      Floating IP {text("ip")} attached to NIC {text("nic")} of VM {vm}
    </>
  ),
  FloatingIpDetached: ({ vm, text }) => (
    <>
      Floating IP {text("ip")} detached from VM {vm}
    </>
  ),
  FloatingIpRemoved: ({ text }) => `Floating IP ${text("ip")} on network ${text("network")} deleted`,
  ApiAddressChanged: ({ text }) => (text("address") ? `API address set to ${text("address")}` : "API address deleted"),
  ApiAddressAssigned: ({ host }) => <>API address assigned to host {host}</>,
  ApiAddressReleased: ({ host }) => <>API address released from host {host}</>,
  ApiAddressActivated: ({ host }) => <>API address activated on host {host}</>,
  ApiAddressFailed: ({ host, text }) => (
    <>
      API address failed on host {host}
      {because(text("why"))}
    </>
  ),
  ClusterChanged: ({ text }) => `Cluster ${text("name")} updated`,
  ClusterRemoved: ({ text }) => `Cluster ${text("name")} deleted`,
  ClusterMemoryPolicyChanged: ({ cluster }) => `Ballooning or KSM setting of cluster ${cluster} updated`,
  ProjectDefined: ({ text }) => `Project ${text("definition.name")} created or updated`,
  ProjectRemoved: ({ text }) => `Project ${text("name")} deleted`,
  OwnerChanged: ({ choice, projectOf, vm }) => (
    <>
      {OWNED_KINDS[choice("object")]}
      {choice("object") === "vm" && <> {vm}</>}{" "}
      {projectOf("to") ? `added to project ${projectOf("to")}` : `removed from project ${projectOf("from")}`}
    </>
  ),
  RequiredGroupChanged: ({ text }) =>
    `Network ${text("network")} requires ${text("group") ? `security group ${text("group")}` : "no security group"}`,
  QuotaChanged: ({ cluster }) => `Quota of cluster ${cluster} updated`,
  HostClusterChanged: ({ host, clusterOf }) => (
    <>
      Host {host} moved from cluster {clusterOf("from")} to {clusterOf("to")}
    </>
  ),
  VmClusterChanged: ({ vm, clusterOf }) => (
    <>
      VM {vm} moved from cluster {clusterOf("from")} to {clusterOf("to")}
    </>
  ),
  VmMetadataChanged: ({ vm }) => <>Notes, tags or delete protection of VM {vm} updated</>,
  VmRebootRequested: ({ vm }) => <>Reboot of VM {vm} requested</>,
  AnnotationsChanged: () => "Annotations changed",
  DiskClusterAssigned: ({ cluster }) => `Disk assigned to cluster ${cluster}`,
  DataCenterChanged: ({ text }) => `Data center ${text("name")} updated`,
  DataCenterRemoved: ({ text }) => `Data center ${text("name")} deleted`,
  InstanceTypeDefined: ({ text }) => `Instance type ${text("name")} created or updated`,
  InstanceTypeRemoved: ({ text }) => `Instance type ${text("name")} deleted`,
  CustomRoleDefined: ({ text }) => `Role ${text("name")} created or updated`,
  CustomRoleRemoved: ({ text }) => `Role ${text("name")} deleted`,
  CustomRoleGranted: ({ binding }) => `Permission added: ${binding()}`,
  CustomRoleRevoked: ({ binding }) => `Permission removed: ${binding()}`,
  TpmResetOrdered: ({ text }) => `Job ${text("job")} copies no TPM keys`,
  JobOwnerRecorded: ({ text }) => `Job ${text("job")} requested by ${text("user")}`,
  DomainDefined: ({ text }) => `Storage domain ${text("definition.name")} created or updated`,
  DomainRemoved: ({ text }) => `Storage domain ${text("name")} deleted`,
  DomainObserved: ({ host, text }) => (
    <>
      Host {host} {text("trouble") ? "cannot" : "can"} access storage domain {text("name")}
      {because(text("trouble"))}
    </>
  ),
  DomainSpaceReported: ({ text }) => `Free space on storage domain ${text("name")} is ${LEVELS[text("level")] ?? text("level")}`,
  DomainKeeperChanged: ({ host }) => <>Host {host} became the metadata owner of a storage domain</>,
  StaleWriteRefused: ({ host }) => <>Stale write from host {host} rejected</>,
  DiskDefined: ({ text }) => `Disk ${text("definition.name")} created or updated`,
  DiskRemoved: ({ text }) => `Disk ${text("name")} deleted`,
  VolumeDefined: () => "Volume created or updated",
  VolumeRemoved: () => "Volume deleted",
  SnapshotDefined: ({ vm, text }) => (
    <>
      Snapshot {text("definition.name")} of VM {vm} created or updated
    </>
  ),
  SnapshotRemoved: ({ vm, text }) => (
    <>
      Snapshot {text("name")} of VM {vm} deleted
    </>
  ),
  VmGenerationChanged: ({ vm }) => <>New generation ID assigned to VM {vm}</>,
  SnapshotRestored: ({ vm, text }) => (
    <>
      VM {vm} restored to snapshot {text("name")}
    </>
  ),
  SnapshotScheduleChanged: ({ vm }) => <>Snapshot schedule of VM {vm} updated</>,
  TemplateDefined: ({ text }) => `Template ${text("definition.name")}@${text("definition.version")} created or updated`,
  TemplateDomainLost: ({ text }) => `Template ${text("name")} lost its disks on storage domain ${text("domain_name")}`,
  TemplateRemoved: ({ text }) => `Template ${text("name")} deleted`,
  PoolDefined: ({ text }) => `Pool ${text("name")} created or updated`,
  PoolRemoved: ({ text }) => `Pool ${text("name")} deleted`,
  PoolTpmPolicyChanged: ({ text }) => `TPM key policy of pool ${text("name")} set`,
  PoolMemberChanged: ({ vm, text }) => (
    <>
      VM {vm} in pool {text("member.pool")} is {text("member.taken") === "true" ? "allocated" : "available"}
    </>
  ),
  JobOrdered: ({ text }) => `Job ${text("job")} queued: ${text("definition.kind")} ${text("definition.subject")}`,
  JobProgressed: ({ text }) => `Job ${text("job")} in progress`,
  JobAdvanced: ({ text }) => `Job ${text("job")} completed a step`,
  JobEnded: ({ text }) =>
    `Job ${text("job")} (${text("kind")} ${text("subject")}) ${text("failure") ? "failed" : "completed"}${because(text("failure"))}`,
  AttemptBegan: ({ hostOf, text }) => (
    <>
      Job {text("attempt.job")} started on host {hostOf("attempt.host")}
    </>
  ),
  AttemptFenced: ({ host, text }) => (
    <>
      Attempt of job {text("job")} on host {host} fenced
    </>
  ),
  AttemptEnded: ({ host, text }) => (
    <>
      Attempt of job {text("job")} on host {host} {text("failure") ? "failed" : "ended"}
      {because(text("failure"))}
    </>
  ),
  SiteBackupChanged: ({ text }) =>
    `Site backup to ${text("repository")} ${text("status.requested") ? "requested" : text("status.error") ? `failed: ${text("status.error")}` : "verified"}`,
  SiteRestored: ({ text }) => `Site restored from a backup, as of seq ${text("seq")}`,
  SiteResumed: () => "Restored site resumed",
  ReplicaChanged: ({ vm }) => <>Replication status of {vm} changed</>,
  ReplicaRemoved: ({ vm }) => <>Replication of {vm} disabled</>,
  ClaimsChecked: ({ text }) =>
    `Failover claims in ${text("repository")} ${text("check.error") ? `not exchanged: ${text("check.error")}` : "checked"}`,
  VmFailedOver: ({ vm, text }) => (
    <>
      {vm} failed over to {text("kind").endsWith("planned") ? "this" : "another"} site
    </>
  ),
  RepositoryDefined: ({ text }) => `Backup repository ${text("name")} added or updated`,
  RepositoryRemoved: ({ text }) => `Backup repository ${text("name")} removed`,
  BackupScheduleDefined: ({ text }) => `Backup schedule ${text("name")} created or updated`,
  BackupScheduleRemoved: ({ text }) => `Backup schedule ${text("name")} deleted`,
  BackupTaskOrdered: ({ text }) => {
    const vm = text("definition.work.backup.vm_name");
    return `Backup task ${text("task")} queued: ${vm ? `back up VM ${vm} to` : "maintain"} repository ${text("definition.repository")}`;
  },
  BackupTaskAdvanced: ({ text }) => `Backup task ${text("task")} in progress`,
  BackupCompleted: ({ vm, text }) => (
    <>
      VM {vm} backed up to repository {text("repository")}
    </>
  ),
  BackupFailed: ({ vm, text }) => (
    <>
      {text("vm") ? <>Backup of VM {vm} to</> : "Maintenance of"} repository {text("repository")} failed{because(text("why"))}
    </>
  ),
  RepositoryMaintained: ({ text }) => {
    const isDamaged = text("result.damaged_backups.0") || text("result.problems.0");
    const outcome = isDamaged ? "found damage" : text("result.error") ? "failed" : "completed";
    return `Maintenance of repository ${text("repository")} ${outcome}${because(text("result.problems.0") || text("result.error"))}`;
  },
  BackupDeleted: ({ text }) => `Backup ${text("backup").slice(0, 8)} deleted from repository ${text("repository")}`,
  BackupVolumeDefined: ({ text }) =>
    `A disk reads from backup ${text("source.backup").slice(0, 8)} in repository ${text("source.repository")}`,
  DrillOrdered: ({ vm }) => <>Restore drill of VM {vm} queued</>,
  DrillStarted: ({ vm }) => <>Restore drill of VM {vm} started</>,
  DrillPassed: ({ vm }) => <>Restore drill of VM {vm} passed</>,
  DrillFailed: ({ vm, text }) => (
    <>
      Restore drill of VM {vm} failed{because(text("result.failure"))}
    </>
  ),
  DrillDismissed: ({ vm }) => <>Restore drill result of VM {vm} dismissed</>,
});
