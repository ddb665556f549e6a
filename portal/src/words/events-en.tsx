import { sentences } from "./telling.ts";

const STATUSES: Record<string, string> = {
  powering_up: "is powering up",
  up: "is up",
  paused_lease: "stands still without its lease",
  paused_io: "stands still: a disk failed",
  paused_user: "is paused",
  powering_down: "is powering down",
};

const because = (detail: string) => (detail === "" ? "" : `: ${detail}`);

export const eventsInEnglish = sentences({
  SiteInitialised: ({ text }) => `Site ${text("name")} begins`,
  DataCenterCreated: ({ text }) => `Data center ${text("name")} created`,
  ClusterCreated: ({ text }) => `Cluster ${text("name")} created`,
  EventsTrimmed: ({ text }) => `Events up to ${text("upto")} need not be kept`,
  FeatureLevelActivated: ({ text }) => `Feature level ${text("level")} begins`,
  VoterCountChanged: ({ text }) => `Up to ${text("voters")} hosts vote`,
  SiteRecovered: ({ host }) => <>Site recovered, going on with {host}</>,
  ClusterMigrationPolicyChanged: () => "Migration of the cluster’s VMs changed",
  FencingSwitched: ({ text }) => (text("armed") === "true" ? "Fencing armed" : "Fencing disarmed"),
  TokenCreated: ({ text }) => `Token ${text("token")} created (${text("purpose")})`,
  TokenRevoked: ({ text }) => `Token ${text("token")} revoked`,
  SignedIn: ({ text }) => `Signed in with a browser (${text("purpose")})`,
  UserDefined: ({ text }) => `User ${text("user")} set`,
  UserRemoved: ({ text }) => `User ${text("user")} removed`,
  TokenAssigned: ({ text }) => `Token ${text("token")} acts as ${text("user")}`,
  TokenCreatorRecorded: ({ text }) => `Token ${text("token")} was created by ${text("user")}`,
  DirectoryEntryChanged: ({ text }) => `Directory entry of ${text("user")} updated: ${text("entry.name")}`,
  UserAccessRevoked: ({ text }) => `Sessions and tokens of ${text("user")} revoked${because(text("reason"))}`,
  RequestFailed: ({ text }) => `Request ${text("operation")} by ${text("caller")} failed${because(text("reason"))}`,
  SignInFailed: ({ text }) => `Sign-in of ${text("user") || "an unknown user"} from ${text("address")} failed${because(text("reason"))}`,
  AuditRecordsDropped: ({ text, host }) => (
    <>
      {text("count")} more failed requests on {host} were not recorded
    </>
  ),
  RoleGranted: ({ binding }) => `Role given: ${binding()}`,
  RoleRevoked: ({ binding }) => `Role taken away: ${binding()}`,
  DirectoryDefined: ({ text }) => `Directory ${text("name")} set`,
  DirectoryFiltersChanged: ({ text }) => `Filters of directory ${text("name")} updated`,
  GroupMadeCaseSensitive: ({ text }) => `Group ${text("group")} is matched case-sensitively`,
  DirectoryRemoved: ({ text }) => `Directory ${text("name")} removed`,
  TokenUsed: ({ text, host }) => (
    <>
      Token {text("token")} admitted {host}
    </>
  ),
  HostJoined: ({ host }) => <>Host {host} joined</>,
  CertificateIssued: ({ host }) => <>Certificate for host {host}</>,
  HostReported: ({ host }) => <>Host {host} reported what it is</>,
  HostRebooted: ({ host }) => <>Host {host} rebooted</>,
  HostSuspected: ({ host }) => <>Host {host} is silent</>,
  HostUnreachable: ({ host }) => <>Host {host} does not answer</>,
  HostRecovered: ({ host }) => <>Host {host} answers again</>,
  HostMaintenanceRequested: ({ host }) => <>Host {host} goes into maintenance</>,
  HostActivated: ({ host }) => <>Host {host} activated</>,
  HostRemoved: ({ host }) => <>Host {host} removed</>,
  HostSpmPriorityChanged: ({ host, text }) => (
    <>
      SPM priority of host {host} is {text("priority")}
    </>
  ),
  HostFailureDomainChanged: ({ host, text }) => (
    <>
      Failure domain of host {host} is {text("domain") || "its own"}
    </>
  ),
  HostProcessorReported: ({ host }) => <>Host {host} reported its processor</>,
  HostRenamed: ({ host, text }) => (
    <>
      Host {host} renamed to {text("name")}
    </>
  ),
  HostAddressChanged: ({ host, text }) => (
    <>
      Address of host {host} is {text("address")}
    </>
  ),
  HostShutdownBegan: ({ host }) => <>Host {host} shuts down</>,
  HostFenced: ({ host }) => <>Host {host} fenced</>,
  FenceDevicesChanged: ({ host }) => <>Fence devices of host {host} changed</>,
  FenceDeviceChecked: ({ host, text }) => (
    <>
      Fence device {text("device")} reports the running host {host} as {text("power")}
    </>
  ),
  FenceDeviceHealthChanged: ({ host, text }) => (
    <>
      Fence device {text("device")} of host {host} {text("is_failing") === "true" ? "failed its check" : "works again"}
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
      Host {host} is to be switched {text("action")}
    </>
  ),
  HostPowerAnswered: ({ host }) => <>Fence devices of host {host} answered</>,
  HostLabelsChanged: ({ host }) => <>Labels of host {host} changed</>,
  HostLoadReported: ({ host, text }) => (
    <>
      Host {host} is {text("busy") === "true" ? "busy" : "busy no more"}
    </>
  ),
  HostGuestsCalledBack: ({ host }) => <>Guests of host {host} come back</>,
  HostUpgradeBegan: ({ host }) => <>Upgrade of host {host} began</>,
  HostUpgradeEnded: ({ host, text }) => (
    <>
      Upgrade of host {host} {text("failure") ? `failed: ${text("failure")}` : "done"}
    </>
  ),
  HostMachineReported: ({ host }) => <>Host {host} reported its machine</>,
  LeaderChanged: ({ host }) => <>Host {host} leads</>,
  VmDefined: ({ vm }) => <>VM {vm} created</>,
  VmRenamed: ({ vm, text }) => (
    <>
      VM {vm} renamed to {text("name")}
    </>
  ),
  VmSpecChanged: ({ vm }) => <>VM {vm} changed</>,
  VmRunStrategyChanged: ({ vm, text }) => (
    <>
      Run strategy of VM {vm} is {text("run_strategy")}
    </>
  ),
  VmDeleted: ({ vm }) => <>VM {vm} deleted</>,
  VmDesiredChanged: ({ vm, choice }) => (
    <>
      VM {vm} is to {choice("desired") === "Running" ? "run" : "stop"}
    </>
  ),
  VmDesiredReset: ({ vm }) => <>VM {vm} is to be reset</>,
  VmPlaced: ({ vm }) => <>a host was chosen for {vm}</>,
  VmPermitChanged: ({ vm }) => <>the release class of running VM {vm} changed</>,
  VmPermitGranted: ({ vm, host }) => (
    <>
      {vm} may run on {host}
    </>
  ),
  VmPermitReleased: ({ vm }) => <>{vm} has no host any more</>,
  VmObservedStatus: ({ vm, text }) => (
    <>
      VM {vm} {STATUSES[text("status")] ?? text("status")}
    </>
  ),
  VmObservedExit: ({ vm, text }) => (
    <>
      VM {vm} ended{because(text("detail"))}
    </>
  ),
  VmObservedGuest: ({ vm }) => <>The guest of VM {vm} told about itself</>,
  VmDesiredPause: ({ vm, text }) => (
    <>
      VM {vm} is to {text("paused") === "true" ? "pause" : "go on"}
    </>
  ),
  VmObservedDiskFault: ({ vm, choice }) => (
    <>
      {choice("fault") ? "A disk fails" : "No disk fails any more"} for VM {vm}
    </>
  ),
  VmDesiredDevices: ({ vm }) => <>Devices of VM {vm} are to change</>,
  VmObservedDevice: ({ vm, text }) => (
    <>
      Device {text("device")} of VM {vm} changed
    </>
  ),
  VmDesiredMemory: ({ vm, text }) => (
    <>
      VM {vm} is to make do with {text("mib")} MiB
    </>
  ),
  VmSchedulingChanged: ({ vm }) => <>What VM {vm} asks of its host changed</>,
  VmObservedUnwell: ({ vm, text }) => (
    <>
      VM {vm} answers no more{because(text("detail"))}
    </>
  ),
  MigrationStarted: ({ vm, hostOf }) => (
    <>
      VM {vm} moves from {hostOf("from")} to {hostOf("to")}
    </>
  ),
  MigrationProgressed: ({ vm }) => <>VM {vm} is on its way</>,
  MigrationCommitted: ({ vm, hostOf }) => (
    <>
      VM {vm} arrived on {hostOf("to")}
    </>
  ),
  MigrationAborted: ({ vm, hostOf, text }) => (
    <>
      VM {vm} stays on {hostOf("from")}
      {because(text("detail"))}
    </>
  ),
  SuspensionStarted: ({ vm }) => <>VM {vm} is being suspended</>,
  SuspensionCompleted: ({ vm }) => <>VM {vm} suspended</>,
  SuspensionAborted: ({ vm, text }) => (
    <>
      VM {vm} was not suspended{because(text("detail"))}
    </>
  ),
  SuspensionDiscarded: ({ vm }) => <>Suspended memory of VM {vm} discarded</>,
  SpmGranted: ({ host }) => <>Host {host} manages the storage</>,
  SpmReleased: ({ host }) => <>Host {host} no longer manages the storage</>,
  AffinityGroupDefined: () => "Affinity group changed",
  AffinityGroupRemoved: () => "Affinity group removed",
  ClusterSchedulingChanged: () => "Scheduling of the cluster changed",
  SiteUpgradeOrdered: () => "Upgrade of hosts ordered",
  WebhookDefined: ({ text }) => `Webhook ${text("name")} set`,
  WebhookRemoved: ({ text }) => `Webhook ${text("name")} removed`,
  WebhookDelivered: ({ text }) => `Webhook ${text("name")} is up to date`,
  DomainDefined: ({ text }) => `Storage domain ${text("definition.name")} set`,
  DomainRemoved: ({ text }) => `Storage domain ${text("name")} removed`,
  DomainObserved: ({ host, text }) => (
    <>
      Host {host} {text("trouble") ? "does not reach" : "reaches"} storage domain {text("name")}
      {because(text("trouble"))}
    </>
  ),
  DomainSpaceReported: ({ text }) => `Free space of storage domain ${text("name")} is ${text("level")}`,
  DomainKeeperChanged: ({ host }) => <>Host {host} keeps a storage domain’s records</>,
  StaleWriteRefused: ({ host }) => <>Outdated write of host {host} refused</>,
  DiskDefined: ({ text }) => `Disk ${text("definition.name")} set`,
  DiskRemoved: ({ text }) => `Disk ${text("name")} deleted`,
  VolumeDefined: () => "Volume set",
  VolumeRemoved: () => "Volume freed",
  SnapshotDefined: ({ vm, text }) => (
    <>
      Snapshot {text("definition.name")} of VM {vm} recorded
    </>
  ),
  SnapshotRemoved: ({ vm, text }) => (
    <>
      Snapshot {text("name")} of VM {vm} deleted
    </>
  ),
  VmGenerationChanged: ({ vm }) => <>VM {vm} gets a new generation ID</>,
  SnapshotRestored: ({ vm, text }) => (
    <>
      VM {vm} restored to snapshot {text("name")}
    </>
  ),
  SnapshotScheduleChanged: ({ vm }) => <>Snapshot schedule of VM {vm} changed</>,
  TemplateDefined: ({ text }) => `Template ${text("definition.name")}@${text("definition.version")} set`,
  TemplateRemoved: ({ text }) => `Template ${text("name")} deleted`,
  PoolDefined: ({ text }) => `Pool ${text("name")} set`,
  PoolRemoved: ({ text }) => `Pool ${text("name")} removed`,
  PoolMemberChanged: ({ vm, text }) => (
    <>
      VM {vm} of pool {text("member.pool")} is {text("member.taken") === "true" ? "taken" : "free"}
    </>
  ),
  JobOrdered: ({ text }) => `Job ${text("job")} ordered: ${text("definition.kind")} ${text("definition.subject")}`,
  JobProgressed: ({ text }) => `Job ${text("job")} is under way`,
  JobAdvanced: ({ text }) => `Job ${text("job")} finished a step`,
  JobEnded: ({ text }) =>
    `Job ${text("job")} (${text("kind")} ${text("subject")}) ${text("failure") ? "failed" : "done"}${because(text("failure"))}`,
  AttemptBegan: ({ hostOf, text }) => (
    <>
      Host {hostOf("attempt.host")} works on job {text("attempt.job")}
    </>
  ),
  AttemptFenced: ({ host, text }) => (
    <>
      Work of host {host} on job {text("job")} counts no more
    </>
  ),
  AttemptEnded: ({ host, text }) => (
    <>
      Host {host} ended its work on job {text("job")}
      {because(text("failure"))}
    </>
  ),
});
