//! Every route of the API, ordered by path. `declare_routes!` describes the syntax.

use statemachine::backup::RepositorySettings;
use statemachine::network::{DhcpOptions, FloatingRange, LldpNeighbor, TrafficExplanation};
use statemachine::quota::Quota;
use statemachine::state::LdapFilters;
use statemachine::storage::SnapshotSchedule;

use super::{
    Absent, Envelope, Method, NotJson, OptionalItem, REPORT_TIMEOUT, Request, Route, STORAGE_TIMEOUT, declare_response,
    declare_routes, has_parameters, type_or_absent,
};
use crate::action::{HostActions, VmActions};
use crate::affinity::{AffinityGroupCreate, AffinityGroupPatch, AffinityGroupView};
use crate::annotations::{AnnotationsPatch, AnnotationsQuery, AnnotationsView};
use crate::backup::{
    BackupCreate, BackupDetails, BackupDirectory, BackupFileQuery, BackupGap, BackupGroupCreate, BackupPatch,
    BackupQuery, BackupRestore, BackupScheduleBody, BackupScheduleView, BackupStatus, BackupSummary, BackupTaskView,
    BackupView, DiskBackupSetting, DrillCreate, DrillScreenshot, DrillStatus, FailoverPrediction, LedgerEntryView,
    LedgerQuery, NewestBackupQuery, ObjectBackupStatus, RecoveryKey, RepositoryAddRequest, RepositoryPatch,
    RepositorySettingsView, RepositoryView, RestoreResponse, RetentionQuery, SiteBackupStatus, StandbyAdd,
    StandbyFailover, StandbySelection, StandbyView, VmBackupStatus,
};
use crate::chart::{Chart, ChartQuery};
use crate::cluster::{ClusterPatch, ClusterView, MemoryPolicyPatch};
use crate::credentials::{
    LoginResponse, PasswordChange, RecoveryCodes, SignInBody, TotpConfirmation, TotpEnableBody, TotpSecret, TotpStatus,
};
use crate::data_center::{DataCenterBody, DataCenterChoice, DataCenterView};
use crate::diff::{DiffQuery, DiffView};
use crate::digest::{DigestQuery, StateDigest};
use crate::event::EventsQuery;
use crate::external_event::ExternalEventBody;
use crate::failover::{SiteFailoverBody, SiteFailoverView};
use crate::guest::{
    AgentView, EmptyResponse, Exec, ExecResponse, Freeze, Frozen, GuestPasswordBody, GuestSshKeys, GuestSshKeysBody,
    GuestUserBody, TrimResponse,
};
use crate::health::{HostHealth, SiteHealth};
use crate::host::{
    DrainView, FenceDeviceBody, FenceDevicePatch, FenceDeviceTestResult, HostFence, HostPatch, HostView, PowerRequest,
    SpmView,
};
use crate::host_capability::HostCapabilitiesView;
use crate::host_device::{DeviceMappingBody, DeviceMappingView, HostDevicesView, VfCountBody, VfProfileBody};
use crate::instance_type::{InstanceTypeBody, InstanceTypeView};
use crate::inventory::{ClusterBody, ClusterChoice, QuotaView, VmMetadataPatch};
use crate::kernel_status::KernelStatus;
use crate::network::{
    AddressSetCreate, AddressSetPatch, AddressSetView, ApiAddressBody, ApiAddressView, BridgeAdopt, CaptureBody,
    DroppedPackets, ExplainQuery, FilterRulesPatch, FloatingAttachment, FloatingIpCreate, FloatingIpView,
    FloatingRangeView, FurtherAddressesView, HostNetworkBody, HostNetworkView, MacPoolBody, MacPoolView, NetworkCheck,
    NetworkCreate, NetworkDetails, NetworkPatch, NetworkRoleBody, NetworkRoleView, NetworkView, NicAddressesBody,
    NicLink, NicNetworkBody, NicPatch, PortForwardCreate, PortForwardView, ProfileBody, SecurityGroupCreate,
    SecurityGroupDetails, SecurityGroupPatch, SecurityGroupView,
};
use crate::pool_member::PoolVmBody;
use crate::power_saving::PowerSavingPatch;
use crate::project::{ProjectAssign, ProjectBody, ProjectObjectView, ProjectQuery, ProjectView, RequiredGroup};
use crate::rdp::RdpFile;
use crate::read::{Item, List, ReadQuery};
use crate::reason::{ReasonQuery, ReasonView};
use crate::report::{ReportQuery, ReportView};
use crate::role::{CustomRoleBody, CustomRoleView, PermissionView, RoleAssignment};
use crate::rows::Message;
use crate::sample::{SamplePage, SamplesQuery};
use crate::search::SearchQuery;
use crate::serial_log::SerialLog;
use crate::session::{OidcSignIn, OidcStart, OidcStarted, SessionView, SignIn, SignInLink, SignInMethods};
use crate::simulation::{RehearsalView, Scenario};
use crate::site::{
    HostJoinRequest, HostJoinResponse, InitRequest, JoinRequest, LeaveRequest, Membership, SitePatch, SiteUpgrade,
};
use crate::site_certificate::{SiteCertificateBody, SiteCertificateView};
use crate::site_import::{SiteImportRunCreate, SiteImportRunView, VmImportChange, VmImportRemove, VmImportView};
use crate::snapshot::StateSnapshot;
use crate::status::Status;
use crate::storage::{
    BlockChecksum, BlockChecksumQuery, ContentQuery, DiskAdopt, DiskCreate, DiskEncryption, DiskExtents, DiskMove,
    DiskPatch, DiskPaths, DiskResize, DiskView, DomainAdd, DomainEncryption, DomainEncryptionSet, DomainExtend,
    DomainFound, DomainGrow, DomainImport, DomainPassphrase, DomainPatch, DomainPortals, DomainRemove,
    DomainReservations, DomainReservationsSet, DomainView, ImageSourceCreate, ImageSourcePatch, ImageSourceView,
    IscsiDiscovery, IscsiTargets, JobView, LunCreate, LunPatch, LunView, OverwriteCreate, OverwriteRange, PoolBody,
    PoolView, Qcow2Info, Qcow2Query, RangeList, RangesChecksum, SnapshotCreate, SnapshotDetails, SnapshotRestore,
    StorageRoleView, TemplateCreate, TemplateDevices, TemplateView, UploadChecksum, UploadRange, UploadView, VmClone,
    VmSnapshots,
};
use crate::support::{LogLevel, LogQuery, SupportView};
use crate::task::TaskView;
use crate::token::{TokenCreate, TokenCreated, TokenView};
use crate::top::TopView;
use crate::transfer::{ImportPreview, ImportPreviewBody, OvfPackage};
use crate::update::{ClusterUpdate, HostUpdate, QuotaPatch, VmUpdate};
use crate::users::{
    DirectoryBody, DirectoryUserReport, DirectoryView, PoolRoleView, RoleBinding, RoleBody, RolesQuery, UserPatch,
    UserTokenCreate, UserView,
};
use crate::vm::{
    PlacementExplanationView, ShutdownQuery, VmCreate, VmMemory, VmMigrate, VmPatch, VmRebind, VmRunOnceBody, VmStart,
    VmStop, VmView,
};
use crate::warehouse::{WarehouseElection, WarehouseView};
use crate::webhook::{WebhookBody, WebhookResend, WebhookView};
use crate::write::WriteResponse;

declare_routes! {
    Get "/v1/address-sets" address_sets_list() query(ReadQuery) -> List<AddressSetView>;
    Post "/v1/address-sets" address_sets_create() body(AddressSetCreate) -> WriteResponse;
    Get "/v1/address-sets/{set}" address_sets_show(set) query(ReadQuery) -> Item<AddressSetView>;
    Patch "/v1/address-sets/{set}" address_sets_change(set) body(AddressSetPatch) -> WriteResponse;
    Delete "/v1/address-sets/{set}" address_sets_remove(set) -> WriteResponse;
    Get "/v1/affinity-groups" affinity_groups_list() query(ReadQuery) -> List<AffinityGroupView>;
    Post "/v1/affinity-groups" affinity_groups_create() body(AffinityGroupCreate) -> WriteResponse;
    Patch "/v1/affinity-groups/{group}" affinity_groups_change(group) body(AffinityGroupPatch) -> WriteResponse;
    Delete "/v1/affinity-groups/{group}" affinity_groups_remove(group) -> WriteResponse;
    Get "/v1/annotations" annotations_list() query(AnnotationsQuery) -> List<AnnotationsView>;
    Patch "/v1/annotations" annotations_set_on_site() body(AnnotationsPatch) -> WriteResponse;
    Get "/v1/backup-coverage" backup_coverage_list() query(ReadQuery) -> List<VmBackupStatus>;
    Post "/v1/backup-groups" backup_groups_create_group() body(BackupGroupCreate) -> WriteResponse;
    Get "/v1/backup-objects" backup_objects_list_objects() query(ReadQuery) -> List<ObjectBackupStatus>;
    Get "/v1/backup-schedules" backup_schedules_list_schedules() query(ReadQuery) -> List<BackupScheduleView>;
    Put "/v1/backup-schedules/{schedule}" backup_schedules_set_schedule(schedule)
        body(BackupScheduleBody) -> WriteResponse;
    Delete "/v1/backup-schedules/{schedule}" backup_schedules_remove_schedule(schedule) -> WriteResponse;
    Get "/v1/backup-schedules/{schedule}/expired" backup_schedules_expired_list_expired(schedule)
        query(RetentionQuery)
        timeout(STORAGE_TIMEOUT) -> List<BackupView>;
    Get "/v1/backup-status" backup_status_status() query(ReadQuery) -> Item<BackupStatus>;
    Get "/v1/backup-summary" backup_summary_show() query(ReadQuery) -> Item<BackupSummary>;
    Get "/v1/backup-tasks" backup_tasks_list_tasks() query(ReadQuery) -> List<BackupTaskView>;
    Get "/v1/backup-tasks/{task}" backup_tasks_show_task(task) query(ReadQuery) -> Item<BackupTaskView>;
    Post "/v1/backup-tasks/{task}/cancel" backup_tasks_cancel_cancel_task(task) -> WriteResponse;
    Get "/v1/backup-tasks/{task}/group" backup_tasks_group_list_group_tasks(task)
        query(ReadQuery) -> List<BackupTaskView>;
    Post "/v1/clones" clones_clone() body(VmClone) -> WriteResponse;
    Get "/v1/clusters" clusters_list() query(ReadQuery) -> List<ClusterView>;
    Post "/v1/clusters" clusters_create() body(ClusterBody) -> WriteResponse;
    Patch "/v1/clusters/{cluster}" clusters_change(cluster) body(ClusterPatch) -> WriteResponse;
    Delete "/v1/clusters/{cluster}" clusters_remove(cluster) -> WriteResponse;
    Post "/v1/clusters/{cluster}/clones" clusters_clones_clone_into(cluster) body(VmClone) -> WriteResponse;
    Patch "/v1/clusters/{cluster}/memory" clusters_memory_change_memory_policy(cluster)
        body(MemoryPolicyPatch) -> WriteResponse;
    Put "/v1/clusters/{cluster}/network-roles/{role}" clusters_network_roles_set_role(cluster, role)
        body(NetworkRoleBody) -> WriteResponse;
    Delete "/v1/clusters/{cluster}/network-roles/{role}" clusters_network_roles_remove_role(cluster, role)
        -> WriteResponse;
    Patch "/v1/clusters/{cluster}/power-saving" clusters_power_saving_change(cluster)
        body(PowerSavingPatch) -> WriteResponse;
    Put "/v1/clusters/{cluster}/quota" clusters_quota_set_quota(cluster) body(Quota) -> WriteResponse;
    Patch "/v1/clusters/{cluster}/quota" clusters_quota_change(cluster) body(QuotaPatch) -> WriteResponse;
    Patch "/v1/clusters/{cluster}/settings" clusters_settings_change_settings(cluster)
        body(ClusterBody) -> WriteResponse;
    Post "/v1/clusters/{cluster}/update" clusters_update(cluster) body(ClusterUpdate) -> WriteResponse;
    Get "/v1/custom-roles" custom_roles_list() query(ReadQuery) -> List<CustomRoleView>;
    Post "/v1/custom-roles/{name}" custom_roles_create(name) body(CustomRoleBody) -> WriteResponse;
    Patch "/v1/custom-roles/{name}" custom_roles_change(name) body(CustomRoleBody) -> WriteResponse;
    Delete "/v1/custom-roles/{name}" custom_roles_remove(name) -> WriteResponse;
    Get "/v1/data-centers" data_centers_list() query(ReadQuery) -> List<DataCenterView>;
    Post "/v1/data-centers" data_centers_create() body(DataCenterBody) -> WriteResponse;
    Patch "/v1/data-centers/{data_center}" data_centers_rename(data_center) body(DataCenterBody) -> WriteResponse;
    Delete "/v1/data-centers/{data_center}" data_centers_remove(data_center) -> WriteResponse;
    Get "/v1/device-mappings" device_mappings_list() query(ReadQuery) -> List<DeviceMappingView>;
    Post "/v1/device-mappings/{name}" device_mappings_create(name) body(DeviceMappingBody) -> WriteResponse;
    Patch "/v1/device-mappings/{name}" device_mappings_change(name) body(DeviceMappingBody) -> WriteResponse;
    Delete "/v1/device-mappings/{name}" device_mappings_remove(name) -> WriteResponse;
    Get "/v1/diff" diff() query(DiffQuery) -> DiffView;
    Get "/v1/directories" directories() query(ReadQuery) -> List<DirectoryView>;
    Put "/v1/directories/{name}" directories_set(name) body(DirectoryBody) -> WriteResponse;
    Delete "/v1/directories/{name}" directories_remove(name) -> WriteResponse;
    Put "/v1/directories/{name}/filters" directories_filters_set(name) body(LdapFilters) -> WriteResponse;
    Get "/v1/directories/{name}/users/{user}" directories_users_test(name, user) -> DirectoryUserReport;
    Get "/v1/disks" disks_list() query(ReadQuery) -> List<DiskView>;
    Post "/v1/disks" disks_create() body(DiskCreate) -> WriteResponse;
    Get "/v1/disks/{disk}" disks_show(disk) query(ReadQuery) -> Item<DiskView>;
    Patch "/v1/disks/{disk}" disks_change(disk) body(DiskPatch) -> WriteResponse;
    Delete "/v1/disks/{disk}" disks_remove(disk) -> WriteResponse;
    Patch "/v1/disks/{disk}/annotations" disks_annotations_set_on_disk(disk) body(AnnotationsPatch) -> WriteResponse;
    Post "/v1/disks/{disk}/backups" disks_backups_back_up_disk(disk) body(BackupCreate) -> WriteResponse;
    Get "/v1/disks/{disk}/checksum" disks_checksum_of_blocks(disk) query(BlockChecksumQuery) -> BlockChecksum;
    Post "/v1/disks/{disk}/checksums" disks_checksums_of_ranges(disk) body(RangeList) -> RangesChecksum;
    Get "/v1/disks/{disk}/content" disks_content_download(disk) query(ContentQuery) -> NotJson;
    Put "/v1/disks/{disk}/content" disks_content_upload(disk) -> UploadView;
    Get "/v1/disks/{disk}/encryption" disks_encryption(disk) query(ReadQuery) -> Item<DiskEncryption>;
    Get "/v1/disks/{disk}/extents" disks_extents(disk) query(ContentQuery)
        timeout(STORAGE_TIMEOUT) -> DiskExtents;
    Get "/v1/disks/{disk}/frames" disks_frames_download_frames(disk) query(ContentQuery) -> NotJson;
    Put "/v1/disks/{disk}/frames" disks_frames_upload_frames(disk) -> UploadView;
    Post "/v1/disks/{disk}/move" disks_move_relocate(disk) body(DiskMove) -> WriteResponse;
    Post "/v1/disks/{disk}/overwrites" disks_overwrites_begin(disk) body(OverwriteCreate) -> WriteResponse;
    Put "/v1/disks/{disk}/overwrites/{job}" disks_overwrites_write(disk, job) query(OverwriteRange) -> NotJson;
    Put "/v1/disks/{disk}/overwrites/{job}/frames" disks_overwrites_frames_write_frames(disk, job) -> NotJson;
    Post "/v1/disks/{disk}/paths" disks_paths(disk)
        timeout(STORAGE_TIMEOUT) -> DiskPaths;
    Get "/v1/disks/{disk}/qcow2" disks_qcow2_download_qcow2(disk) query(Qcow2Query) -> NotJson;
    Get "/v1/disks/{disk}/qcow2-info" disks_qcow2_info(disk) query(Qcow2Query) -> Qcow2Info;
    Post "/v1/disks/{disk}/resize" disks_resize(disk) body(DiskResize) -> WriteResponse;
    Post "/v1/disks/{disk}/sparsify" disks_sparsify(disk) -> WriteResponse;
    Get "/v1/disks/{disk}/upload-checksum" disks_upload_checksum(disk) query(UploadRange)
        timeout(STORAGE_TIMEOUT) -> UploadChecksum;
    Delete "/v1/disks/{disk}/with-snapshots" disks_with_snapshots_remove_with_snapshots(disk) -> WriteResponse;
    Post "/v1/drain" drain() -> DrainView;
    Get "/v1/drills/{vm}" drills_show(vm) query(ReadQuery) -> Item<DrillStatus>;
    Post "/v1/drills/{vm}" drills_create(vm) body(DrillCreate) -> WriteResponse;
    Delete "/v1/drills/{vm}" drills_dismiss(vm) -> WriteResponse;
    Post "/v1/drills/{vm}/cancel" drills_cancel(vm) -> WriteResponse;
    Get "/v1/drills/{vm}/screenshot" drills_screenshot(vm) -> Item<DrillScreenshot>;
    Get "/v1/events" events_stream() query(EventsQuery) -> NotJson;
    Post "/v1/external-events" external_events_record() body(ExternalEventBody) -> WriteResponse;
    Get "/v1/floating-ips" floating_ips() query(ReadQuery) -> List<FloatingIpView>;
    Post "/v1/floating-ips" floating_ips_create_floating_ip() body(FloatingIpCreate) -> WriteResponse;
    Delete "/v1/floating-ips/{ip}" floating_ips_remove_floating_ip(ip) -> WriteResponse;
    Put "/v1/floating-ips/{ip}/attachment" floating_ips_attachment_attach_floating_ip(ip)
        body(FloatingAttachment) -> WriteResponse;
    Delete "/v1/floating-ips/{ip}/attachment" floating_ips_attachment_detach_floating_ip(ip) -> WriteResponse;
    Get "/v1/floating-ranges" floating_ranges() query(ReadQuery) -> List<FloatingRangeView>;
    Get "/v1/health" health_summary() -> SiteHealth;
    Get "/v1/health/local" health_local() -> HostHealth;
    Get "/healthz" healthz() -> NotJson;
    Get "/v1/hosts" hosts_list() query(SearchQuery) -> List<HostView>;
    Post "/v1/hosts/join" hosts_join() body(HostJoinRequest) -> HostJoinResponse;
    Get "/v1/hosts/{host}" hosts_show(host) query(ReadQuery) -> Item<HostView>;
    Patch "/v1/hosts/{host}" hosts_change(host) body(HostPatch) -> WriteResponse;
    Delete "/v1/hosts/{host}" hosts_remove(host) -> WriteResponse;
    Get "/v1/hosts/{host}/actions" hosts_actions(host) -> Item<HostActions>;
    Post "/v1/hosts/{host}/activate" hosts_activate(host) -> WriteResponse;
    Post "/v1/hosts/{host}/call-back" hosts_call_back(host) -> WriteResponse;
    Get "/v1/hosts/{host}/capabilities" hosts_capabilities(host) query(ReadQuery) -> Item<HostCapabilitiesView>;
    Put "/v1/hosts/{host}/cluster" hosts_cluster_move_host(host) body(ClusterChoice) -> WriteResponse;
    Get "/v1/hosts/{host}/devices" hosts_devices_show(host) query(ReadQuery) -> Item<HostDevicesView>;
    Post "/v1/hosts/{host}/fence" hosts_fence(host) body(HostFence) -> WriteResponse;
    Post "/v1/hosts/{host}/fence-devices" hosts_fence_devices_set_device(host) body(FenceDeviceBody) -> WriteResponse;
    Post "/v1/hosts/{host}/fence-devices/test" hosts_fence_devices_test(host) -> Vec<FenceDeviceTestResult>;
    Patch "/v1/hosts/{host}/fence-devices/{device}" hosts_fence_devices_change_device(host, device)
        body(FenceDevicePatch) -> WriteResponse;
    Delete "/v1/hosts/{host}/fence-devices/{device}" hosts_fence_devices_remove_device(host, device) -> WriteResponse;
    Get "/v1/hosts/{host}/kernel-status" hosts_kernel_status(host) -> KernelStatus;
    Post "/v1/hosts/{host}/log-level" hosts_log_level(host) body(LogLevel) -> EmptyResponse;
    Post "/v1/hosts/{host}/maintenance" hosts_maintenance(host) -> WriteResponse;
    Get "/v1/hosts/{host}/network" hosts_network_show(host) query(ReadQuery) -> Item<HostNetworkView>;
    Put "/v1/hosts/{host}/network" hosts_network_change(host) body(HostNetworkBody) -> WriteResponse;
    Post "/v1/hosts/{host}/network/cancel" hosts_network_cancel(host) -> WriteResponse;
    Post "/v1/hosts/{host}/network/confirm" hosts_network_confirm(host) -> WriteResponse;
    Get "/v1/hosts/{host}/network/neighbors" hosts_network_neighbors(host) -> List<LldpNeighbor>;
    Post "/v1/hosts/{host}/power" hosts_power_switch(host) body(PowerRequest) -> WriteResponse;
    Get "/v1/hosts/{host}/samples" hosts_samples_list(host) query(SamplesQuery) -> SamplePage;
    Get "/v1/hosts/{host}/support" hosts_support_show(host) -> SupportView;
    Post "/v1/hosts/{host}/update" hosts_update(host) body(HostUpdate) -> WriteResponse;
    Get "/v1/hosts/{host}/usage" hosts_usage_host_usage(host) query(ChartQuery) -> Chart;
    Put "/v1/hosts/{host}/vfs" hosts_vfs_set(host) body(VfCountBody) -> WriteResponse;
    Get "/v1/image-sources" image_sources_list_sources() query(ReadQuery) -> List<ImageSourceView>;
    Post "/v1/image-sources" image_sources_create_source() body(ImageSourceCreate) -> WriteResponse;
    Get "/v1/image-sources/{source}" image_sources_show_source(source) query(ReadQuery) -> Item<ImageSourceView>;
    Patch "/v1/image-sources/{source}" image_sources_change_source(source) body(ImageSourcePatch) -> WriteResponse;
    Delete "/v1/image-sources/{source}" image_sources_remove_source(source) -> WriteResponse;
    Post "/v1/image-sources/{source}/refresh" image_sources_refresh_refresh_source(source) -> WriteResponse;
    Post "/v1/imports/preview" imports_preview_preview_import() body(ImportPreviewBody) -> ImportPreview;
    Post "/v1/init" init() body(InitRequest) -> Membership;
    Get "/v1/instance-types" instance_types_list() query(ReadQuery) -> List<InstanceTypeView>;
    Post "/v1/instance-types/{name}" instance_types_create(name) body(InstanceTypeBody) -> WriteResponse;
    Patch "/v1/instance-types/{name}" instance_types_change(name) body(InstanceTypeBody) -> WriteResponse;
    Delete "/v1/instance-types/{name}" instance_types_remove(name) -> WriteResponse;
    Post "/v1/iscsi-discoveries" iscsi_discoveries_discover() body(IscsiDiscovery)
        timeout(STORAGE_TIMEOUT) -> IscsiTargets;
    Post "/v1/iso-images" iso_images_create_iso() body(DiskCreate) -> WriteResponse;
    Get "/v1/jobs" jobs_list() query(ReadQuery) -> List<JobView>;
    Get "/v1/jobs/{job}" jobs_show(job) query(ReadQuery) -> Item<JobView>;
    Post "/v1/jobs/{job}/cancel" jobs_cancel(job) -> WriteResponse;
    Post "/v1/jobs/{job}/commit" jobs_commit(job) -> WriteResponse;
    Post "/v1/join" join() body(JoinRequest) -> Membership;
    Post "/v1/join-witness" join_witness_join_as_witness() body(JoinRequest) -> Membership;
    Post "/v1/leave" leave() body(LeaveRequest) -> WriteResponse;
    Get "/v1/log" log() query(LogQuery) -> NotJson;
    Get "/v1/luns" luns_list() query(ReadQuery) -> List<LunView>;
    Post "/v1/luns" luns_create() body(LunCreate) -> WriteResponse;
    Get "/v1/luns/{lun}" luns_show(lun) query(ReadQuery) -> Item<LunView>;
    Patch "/v1/luns/{lun}" luns_change(lun) body(LunPatch) -> WriteResponse;
    Delete "/v1/luns/{lun}" luns_remove(lun) -> WriteResponse;
    Get "/v1/mac-pools" mac_pools() query(ReadQuery) -> List<MacPoolView>;
    Put "/v1/mac-pools/{cluster}" mac_pools_set_mac_pool(cluster) body(MacPoolBody) -> WriteResponse;
    Get "/metrics" metrics() -> NotJson;
    Get "/metrics/vms" metrics_vms() -> NotJson;
    Get "/v1/network-explanation" network_explanation_explain() query(ExplainQuery) -> Item<TrafficExplanation>;
    Get "/v1/network-roles" network_roles_roles() query(ReadQuery) -> List<NetworkRoleView>;
    Get "/v1/networks" networks_list() query(ReadQuery) -> List<NetworkView>;
    Post "/v1/networks" networks_create() body(NetworkCreate) -> WriteResponse;
    Get "/v1/networks/{network}" networks_show(network) query(ReadQuery) -> Item<NetworkDetails>;
    Patch "/v1/networks/{network}" networks_change(network) body(NetworkPatch) -> WriteResponse;
    Delete "/v1/networks/{network}" networks_remove(network) -> WriteResponse;
    Post "/v1/networks/{network}/adopt" networks_adopt(network) body(BridgeAdopt) -> WriteResponse;
    Post "/v1/networks/{network}/check" networks_check(network) -> NetworkCheck;
    Get "/v1/networks/{network}/dhcp" networks_dhcp_dhcp_options(network) query(ReadQuery) -> Item<DhcpOptions>;
    Put "/v1/networks/{network}/dhcp" networks_dhcp_set_dhcp_options(network) body(DhcpOptions) -> WriteResponse;
    Put "/v1/networks/{network}/floating-range" networks_floating_range_set_floating_range(network)
        body(FloatingRange) -> WriteResponse;
    Delete "/v1/networks/{network}/floating-range" networks_floating_range_remove_floating_range(network)
        -> WriteResponse;
    Put "/v1/networks/{network}/profiles/{profile}" networks_profiles_set_profile(network, profile)
        body(ProfileBody) -> WriteResponse;
    Delete "/v1/networks/{network}/profiles/{profile}" networks_profiles_remove_profile(network, profile)
        -> WriteResponse;
    Put "/v1/networks/{network}/profiles/{profile}/vf-mapping" networks_profiles_vf_mapping_set(network, profile)
        body(VfProfileBody) -> WriteResponse;
    Get "/v1/networks/{network}/required-group" networks_required_group_show(network)
        query(ReadQuery) -> Item<RequiredGroup>;
    Put "/v1/networks/{network}/required-group" networks_required_group_set(network)
        body(RequiredGroup) -> WriteResponse;
    Get "/v1/newest-backup" newest_backup() query(NewestBackupQuery)
        timeout(STORAGE_TIMEOUT) -> List<BackupView>;
    Get "/v1/openapi.json" openapi_show() -> NotJson;
    Get "/v1/permissions" permissions_list() -> List<PermissionView>;
    Get "/v1/pools" pools() query(ReadQuery) -> List<PoolView>;
    Put "/v1/pools/{pool}" pools_set_pool(pool) body(PoolBody) -> WriteResponse;
    Delete "/v1/pools/{pool}" pools_remove_pool(pool) -> WriteResponse;
    Get "/v1/pools/{pool}/roles" pools_roles_list(pool) query(ReadQuery) -> List<PoolRoleView>;
    Put "/v1/pools/{pool}/roles" pools_roles_set(pool) body(RoleBody) -> WriteResponse;
    Post "/v1/pools/{pool}/take" pools_take(pool) -> WriteResponse;
    Post "/v1/pools/{pool}/vms" pools_vms_add(pool) body(PoolVmBody) -> WriteResponse;
    Get "/v1/port-forwards" port_forwards() query(ReadQuery) -> List<PortForwardView>;
    Post "/v1/port-forwards" port_forwards_create_port_forward() body(PortForwardCreate) -> WriteResponse;
    Delete "/v1/port-forwards/{protocol}/{port}" port_forwards_remove_port_forward(protocol, port) -> WriteResponse;
    Get "/v1/projects" projects_list() query(ProjectQuery) -> List<ProjectView>;
    Post "/v1/projects" projects_create() body(ProjectBody) -> WriteResponse;
    Get "/v1/projects/{project}" projects_show(project) query(ReadQuery) -> Item<ProjectView>;
    Patch "/v1/projects/{project}" projects_change(project) body(ProjectBody) -> WriteResponse;
    Delete "/v1/projects/{project}" projects_remove(project) -> WriteResponse;
    Get "/v1/projects/{project}/objects" projects_objects_list(project) query(ReadQuery) -> List<ProjectObjectView>;
    Post "/v1/projects/{project}/objects" projects_objects_assign(project) body(ProjectAssign) -> WriteResponse;
    Post "/v1/projects/{project}/objects/release" projects_objects_release(project)
        body(ProjectAssign) -> WriteResponse;
    Get "/v1/quotas" quotas() query(ReadQuery) -> List<QuotaView>;
    Get "/v1/reason" reason_show() query(ReasonQuery) -> ReasonView;
    Post "/v1/rehearsals" rehearsals_rehearse() body(Scenario) -> RehearsalView;
    Get "/v1/reports/{report}" reports_show(report) query(ReportQuery) timeout(REPORT_TIMEOUT) -> ReportView;
    Get "/v1/reports/{report}/csv" reports_csv(report) query(ReportQuery) timeout(REPORT_TIMEOUT) -> NotJson;
    Get "/v1/repositories" repositories_list() query(ReadQuery) -> List<RepositoryView>;
    Post "/v1/repositories" repositories_add() body(RepositoryAddRequest) -> WriteResponse;
    Patch "/v1/repositories/{repository}" repositories_change(repository) body(RepositoryPatch)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Delete "/v1/repositories/{repository}" repositories_remove(repository) timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Get "/v1/repositories/{repository}/backups" repositories_backups_list_backups(repository)
        query(BackupQuery) timeout(STORAGE_TIMEOUT) -> List<BackupView>;
    Get "/v1/repositories/{repository}/backups/{backup}" repositories_backups_show_backup(repository, backup)
        timeout(STORAGE_TIMEOUT) -> Item<BackupDetails>;
    Patch "/v1/repositories/{repository}/backups/{backup}" repositories_backups_change_backup(repository, backup)
        body(BackupPatch) timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Delete "/v1/repositories/{repository}/backups/{backup}" repositories_backups_remove_backup(repository, backup)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Get "/v1/repositories/{repository}/backups/{backup}/file-content"
        repositories_backups_file_content_download_file(repository, backup) query(BackupFileQuery)
        timeout(STORAGE_TIMEOUT) -> NotJson;
    Get "/v1/repositories/{repository}/backups/{backup}/files" repositories_backups_files_list_files(repository, backup)
        query(BackupFileQuery) timeout(STORAGE_TIMEOUT) -> BackupDirectory;
    Get "/v1/repositories/{repository}/backups/{backup}/gaps" repositories_backups_gaps_list_gaps(repository, backup)
        timeout(STORAGE_TIMEOUT) -> List<BackupGap>;
    Post "/v1/repositories/{repository}/backups/{backup}/restore"
        repositories_backups_restore_restore_backup(repository, backup) body(BackupRestore)
        timeout(STORAGE_TIMEOUT) -> RestoreResponse;
    Post "/v1/repositories/{repository}/backups/{backup}/salvage"
        repositories_backups_salvage_salvage_backup(repository, backup) timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Post "/v1/repositories/{repository}/backups/{backup}/verify"
        repositories_backups_verify_verify_backup(repository, backup) timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Post "/v1/repositories/{repository}/copy" repositories_copy(repository)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Get "/v1/repositories/{repository}/key" repositories_key(repository) timeout(STORAGE_TIMEOUT) -> RecoveryKey;
    Get "/v1/repositories/{repository}/ledger" repositories_ledger_list_ledger(repository)
        query(LedgerQuery) timeout(STORAGE_TIMEOUT) -> List<LedgerEntryView>;
    Post "/v1/repositories/{repository}/prune" repositories_prune(repository)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Post "/v1/repositories/{repository}/rebuild-ledger" repositories_rebuild_ledger(repository)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Post "/v1/repositories/{repository}/rotate-key" repositories_rotate_key(repository)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Put "/v1/repositories/{repository}/settings" repositories_settings_configure(repository)
        body(RepositorySettings) timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Post "/v1/repositories/{repository}/verify" repositories_verify(repository)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Get "/v1/repository-settings" repository_settings_list_settings() query(ReadQuery) -> List<RepositorySettingsView>;
    Get "/v1/role-assignments" role_assignments_list() query(ReadQuery) -> List<RoleAssignment>;
    Post "/v1/role-assignments" role_assignments_grant() body(RoleAssignment) -> WriteResponse;
    Post "/v1/role-assignments/revoke" role_assignments_revoke() body(RoleAssignment) -> WriteResponse;
    Get "/v1/roles" roles() query(RolesQuery) -> List<RoleBinding>;
    Put "/v1/roles" roles_set() body(RoleBinding) -> WriteResponse;
    Get "/v1/rows" rows_stream() -> NotJson;
    Get "/v1/search/vms" search_vms_ids() query(SearchQuery) -> List<String>;
    Get "/v1/security-groups" security_groups_list() query(ReadQuery) -> List<SecurityGroupView>;
    Post "/v1/security-groups" security_groups_create() body(SecurityGroupCreate) -> WriteResponse;
    Get "/v1/security-groups/{group}" security_groups_show(group) query(ReadQuery) -> Item<SecurityGroupDetails>;
    Patch "/v1/security-groups/{group}" security_groups_change(group) body(SecurityGroupPatch) -> WriteResponse;
    Delete "/v1/security-groups/{group}" security_groups_remove(group) -> WriteResponse;
    Patch "/v1/security-groups/{group}/rules" security_groups_rules_change_rules(group)
        body(FilterRulesPatch) -> WriteResponse;
    Get "/v1/session" session_show() -> SessionView;
    Post "/v1/session" session_sign_in() body(SignIn) -> SessionView;
    Delete "/v1/session" session_sign_out() -> NotJson;
    Post "/v1/session/link" session_link() -> SignInLink;
    Post "/v1/session/login" session_login() body(SignInBody) -> LoginResponse;
    Post "/v1/session/oidc" session_oidc() body(OidcSignIn) -> SessionView;
    Post "/v1/session/oidc/start" session_oidc_start() body(OidcStart) -> OidcStarted;
    Post "/v1/session/password" session_password() body(SignInBody) -> SessionView;
    Put "/v1/session/password" session_password_change() body(PasswordChange) -> NotJson;
    Get "/v1/session/totp" session_totp_show() -> TotpStatus;
    Post "/v1/session/totp/disable" session_totp_disable() body(TotpConfirmation) -> TotpStatus;
    Post "/v1/session/totp/enable" session_totp_enable() body(TotpEnableBody) -> RecoveryCodes;
    Post "/v1/session/totp/recovery-codes" session_totp_recovery_codes() body(TotpConfirmation) -> RecoveryCodes;
    Post "/v1/session/totp/secret" session_totp_secret() -> TotpSecret;
    Get "/v1/session/ways" session_ways() -> SignInMethods;
    Patch "/v1/site" site_change() body(SitePatch) -> WriteResponse;
    Get "/v1/site/address" site_address_api_address() query(ReadQuery) -> OptionalItem<ApiAddressView>;
    Put "/v1/site/address" site_address_set_api_address() body(ApiAddressBody) -> WriteResponse;
    Delete "/v1/site/address" site_address_remove_api_address() -> WriteResponse;
    Get "/v1/site/backup" site_backup_show_site_backup() query(ReadQuery) -> Item<SiteBackupStatus>;
    Post "/v1/site/backup" site_backup_back_up_site() -> WriteResponse;
    Get "/v1/site/certificate" site_certificate_show() query(ReadQuery) -> OptionalItem<SiteCertificateView>;
    Put "/v1/site/certificate" site_certificate_set() body(SiteCertificateBody) -> WriteResponse;
    Delete "/v1/site/certificate" site_certificate_remove() -> WriteResponse;
    Get "/v1/site/failover" site_failover() query(ReadQuery) -> Item<SiteFailoverView>;
    Put "/v1/site/failover" site_failover_set_failover() body(SiteFailoverBody) -> WriteResponse;
    Post "/v1/site/resume" site_resume_resume_site() -> WriteResponse;
    Post "/v1/site/upgrade" site_upgrade() body(SiteUpgrade) -> WriteResponse;
    Delete "/v1/site/upgrade" site_upgrade_stop_upgrade() -> WriteResponse;
    Get "/v1/site-import-runs" site_import_runs_list_runs() -> List<SiteImportRunView>;
    Post "/v1/site-import-runs" site_import_runs_start_run() body(SiteImportRunCreate) -> SiteImportRunView;
    Get "/v1/site-import-runs/{run}" site_import_runs_show_run(run) -> Item<SiteImportRunView>;
    Post "/v1/site-import-runs/{run}/cancel" site_import_runs_cancel_cancel_run(run) -> SiteImportRunView;
    Get "/v1/spm" spm() query(ReadQuery) -> List<SpmView>;
    Get "/v1/standbys" standbys_list_standbys() query(ReadQuery) -> List<StandbyView>;
    Post "/v1/standbys" standbys_add_standbys() body(StandbyAdd) -> WriteResponse;
    Post "/v1/standbys/cancel" standbys_cancel_cancel_failover() body(StandbySelection) -> WriteResponse;
    Post "/v1/standbys/disable" standbys_disable_disable_standbys() body(StandbySelection) -> WriteResponse;
    Post "/v1/standbys/enable" standbys_enable_enable_standbys() body(StandbyAdd) -> WriteResponse;
    Post "/v1/standbys/failover" standbys_failover_fail_over() body(StandbyFailover) -> WriteResponse;
    Get "/v1/standbys/rehearsal" standbys_rehearsal_rehearse_failover() -> List<FailoverPrediction>;
    Post "/v1/standbys/unblock" standbys_unblock_unblock_standbys() -> WriteResponse;
    Get "/v1/state" state_show() query(ReadQuery) -> StateSnapshot;
    Get "/v1/state/digest" state_digest_show() query(DigestQuery) -> StateDigest;
    Get "/v1/status" status() -> Status;
    Get "/v1/storage" storage_list() query(ReadQuery) -> List<DomainView>;
    Post "/v1/storage" storage_add() body(DomainAdd)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Get "/v1/storage/{domain}" storage_show(domain) query(ReadQuery) -> Item<DomainView>;
    Patch "/v1/storage/{domain}" storage_change(domain) body(DomainPatch) -> WriteResponse;
    Delete "/v1/storage/{domain}" storage_remove(domain) body(DomainRemove) -> WriteResponse;
    Put "/v1/storage/{domain}/data-center" storage_data_center_move_domain(domain)
        body(DataCenterChoice) -> WriteResponse;
    Get "/v1/storage/{domain}/encryption" storage_encryption(domain) query(ReadQuery) -> Item<DomainEncryption>;
    Put "/v1/storage/{domain}/encryption" storage_encryption_set_encryption(domain)
        body(DomainEncryptionSet) -> WriteResponse;
    Post "/v1/storage/{domain}/export-key" storage_export_key(domain)
        timeout(STORAGE_TIMEOUT) -> DomainPassphrase;
    Post "/v1/storage/{domain}/grow" storage_grow(domain) body(DomainGrow)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Put "/v1/storage/{domain}/key" storage_key_import_key(domain) body(DomainPassphrase) -> WriteResponse;
    Post "/v1/storage/{domain}/luns" storage_luns_extend(domain) body(DomainExtend)
        timeout(STORAGE_TIMEOUT) -> WriteResponse;
    Put "/v1/storage/{domain}/portals" storage_portals_set_portals(domain) body(DomainPortals) -> WriteResponse;
    Get "/v1/storage/{domain}/reservations" storage_reservations(domain) query(ReadQuery) -> Item<DomainReservations>;
    Put "/v1/storage/{domain}/reservations" storage_reservations_set_reservations(domain)
        body(DomainReservationsSet) -> WriteResponse;
    Get "/v1/storage/{domain}/roles" storage_roles_list(domain) query(ReadQuery) -> List<StorageRoleView>;
    Put "/v1/storage/{domain}/roles" storage_roles_set(domain) body(RoleBody) -> WriteResponse;
    Post "/v1/storage-imports" storage_imports_import() body(DomainImport)
        timeout(STORAGE_TIMEOUT) -> DomainFound;
    Get "/v1/storage-roles" storage_roles_all() query(ReadQuery) -> List<StorageRoleView>;
    Get "/v1/tasks" tasks_list() query(ReadQuery) -> List<TaskView>;
    Get "/v1/tasks/{task}" tasks_show(task) query(ReadQuery) -> Item<TaskView>;
    Post "/v1/tasks/{task}/cancel" tasks_cancel(task) -> WriteResponse;
    Get "/v1/templates" templates_list() query(ReadQuery) -> List<TemplateView>;
    Post "/v1/templates" templates_create() body(TemplateCreate) -> WriteResponse;
    Delete "/v1/templates/{template}" templates_remove(template) -> WriteResponse;
    Post "/v1/templates/{template}/backups" templates_backups_back_up_template(template)
        body(BackupCreate) -> WriteResponse;
    Get "/v1/templates/{template}/devices" templates_devices(template) query(ReadQuery) -> Item<TemplateDevices>;
    Get "/v1/templates/{template}/roles" templates_roles_list(template) query(ReadQuery) -> List<StorageRoleView>;
    Put "/v1/templates/{template}/roles" templates_roles_set(template) body(RoleBody) -> WriteResponse;
    Get "/v1/tokens" tokens_list() query(ReadQuery) -> List<TokenView>;
    Post "/v1/tokens" tokens_create() body(TokenCreate) -> TokenCreated;
    Delete "/v1/tokens/{id}" tokens_revoke(id) -> WriteResponse;
    Get "/v1/top" top() -> TopView;
    Get "/v1/users" users() query(ReadQuery) -> List<UserView>;
    Post "/v1/users/{user}" users_add(user) body(UserPatch) -> WriteResponse;
    Patch "/v1/users/{user}" users_set(user) body(UserPatch) -> WriteResponse;
    Delete "/v1/users/{user}" users_remove(user) -> WriteResponse;
    Post "/v1/users/{user}/tokens" users_tokens_create(user) body(UserTokenCreate) -> TokenCreated;
    Delete "/v1/users/{user}/totp" users_totp_reset(user) -> WriteResponse;
    Get "/v1/vm-imports" vm_imports_list() query(ReadQuery) -> List<VmImportView>;
    Get "/v1/vm-imports/{id}" vm_imports_show(id) query(ReadQuery) -> Item<VmImportView>;
    Put "/v1/vm-imports/{id}" vm_imports_set(id) body(VmImportChange) -> WriteResponse;
    Delete "/v1/vm-imports/{id}" vm_imports_remove(id) body(VmImportRemove) -> WriteResponse;
    Get "/v1/vms" vms_list() query(SearchQuery) -> List<VmView>;
    Post "/v1/vms" vms_create() body(VmCreate) -> WriteResponse;
    Get "/v1/vms/{vm}" vms_show(vm) query(ReadQuery) -> Item<VmView>;
    Patch "/v1/vms/{vm}" vms_change(vm) body(VmPatch) -> WriteResponse;
    Delete "/v1/vms/{vm}" vms_delete(vm) -> WriteResponse;
    Get "/v1/vms/{vm}/actions" vms_actions(vm) -> Item<VmActions>;
    Post "/v1/vms/{vm}/adopt" vms_adopt(vm) body(DiskAdopt) -> WriteResponse;
    Get "/v1/vms/{vm}/agent" vms_agent_show(vm) -> AgentView;
    Post "/v1/vms/{vm}/agent/add-ssh-keys" vms_agent_add_ssh_keys(vm) body(GuestSshKeysBody) -> GuestSshKeys;
    Post "/v1/vms/{vm}/agent/exec" vms_agent_exec(vm) body(Exec) -> ExecResponse;
    Post "/v1/vms/{vm}/agent/freeze" vms_agent_freeze(vm) body(Freeze) -> Frozen;
    Post "/v1/vms/{vm}/agent/list-ssh-keys" vms_agent_list_ssh_keys(vm) body(GuestUserBody) -> GuestSshKeys;
    Post "/v1/vms/{vm}/agent/reboot" vms_agent_reboot(vm) -> EmptyResponse;
    Post "/v1/vms/{vm}/agent/remove-ssh-keys" vms_agent_remove_ssh_keys(vm) body(GuestSshKeysBody) -> GuestSshKeys;
    Post "/v1/vms/{vm}/agent/set-password" vms_agent_set_password(vm) body(GuestPasswordBody) -> EmptyResponse;
    Post "/v1/vms/{vm}/agent/set-time" vms_agent_set_time(vm) -> EmptyResponse;
    Post "/v1/vms/{vm}/agent/thaw" vms_agent_thaw(vm) -> EmptyResponse;
    Post "/v1/vms/{vm}/agent/trim" vms_agent_trim(vm) -> TrimResponse;
    Patch "/v1/vms/{vm}/annotations" vms_annotations_set_on_vm(vm) body(AnnotationsPatch) -> WriteResponse;
    Post "/v1/vms/{vm}/backups" vms_backups_create(vm) body(BackupCreate) -> WriteResponse;
    Get "/v1/vms/{vm}/boot" vms_boot_doubts(vm) query(ReadQuery) -> List<Message>;
    Post "/v1/vms/{vm}/cancel-migration" vms_cancel_migration(vm) -> WriteResponse;
    Put "/v1/vms/{vm}/cluster" vms_cluster_move_vm(vm) body(ClusterChoice) -> WriteResponse;
    Get "/v1/vms/{vm}/console" vms_console_open(vm) -> NotJson;
    Put "/v1/vms/{vm}/disks/{device}/backup" vms_disks_backup_include_disk(vm, device)
        body(DiskBackupSetting) -> WriteResponse;
    Get "/v1/vms/{vm}/dropped-packets" vms_dropped_packets(vm) -> List<DroppedPackets>;
    Get "/v1/vms/{vm}/further-addresses" vms_further_addresses_list(vm) query(ReadQuery) -> List<FurtherAddressesView>;
    Post "/v1/vms/{vm}/memory" vms_memory(vm) body(VmMemory) -> WriteResponse;
    Get "/v1/vms/{vm}/memory-dump" vms_memory_dump(vm) -> NotJson;
    Patch "/v1/vms/{vm}/metadata" vms_metadata_change_metadata(vm) body(VmMetadataPatch) -> WriteResponse;
    Post "/v1/vms/{vm}/migrate" vms_migrate(vm) body(VmMigrate) -> WriteResponse;
    Get "/v1/vms/{vm}/migrations/{migration}" vms_migrations_accept_channel(vm, migration) -> NotJson;
    Get "/v1/vms/{vm}/migrations/{migration}/channels/{number}"
        vms_migrations_channels_accept_direct_channel(vm, migration, number) -> NotJson;
    Get "/v1/vms/{vm}/migrations/{migration}/disks" vms_migrations_disks_send_disks(vm, migration) -> NotJson;
    Patch "/v1/vms/{vm}/nics/{nic}" vms_nics_change_nic(vm, nic) body(NicPatch) -> WriteResponse;
    Put "/v1/vms/{vm}/nics/{nic}/addresses" vms_nics_addresses_set_addresses(vm, nic)
        body(NicAddressesBody) -> WriteResponse;
    Post "/v1/vms/{vm}/nics/{nic}/capture" vms_nics_capture(vm, nic) body(CaptureBody) -> NotJson;
    Put "/v1/vms/{vm}/nics/{nic}/link" vms_nics_link_set_link(vm, nic) body(NicLink) -> WriteResponse;
    Put "/v1/vms/{vm}/nics/{nic}/network" vms_nics_network_set_network(vm, nic) body(NicNetworkBody) -> WriteResponse;
    Get "/v1/vms/{vm}/ovf" vms_ovf_export_ovf(vm) -> OvfPackage;
    Post "/v1/vms/{vm}/pause" vms_pause(vm) -> WriteResponse;
    Get "/v1/vms/{vm}/picture" vms_picture(vm) -> NotJson;
    Get "/v1/vms/{vm}/ports/{port}" vms_ports_connect(vm, port) -> NotJson;
    Get "/v1/vms/{vm}/rdp" vms_rdp(vm) -> RdpFile;
    Post "/v1/vms/{vm}/rebind" vms_rebind(vm) body(VmRebind) -> WriteResponse;
    Post "/v1/vms/{vm}/reboot" vms_reboot(vm) query(ShutdownQuery) -> WriteResponse;
    Post "/v1/vms/{vm}/reset" vms_reset(vm) -> WriteResponse;
    Post "/v1/vms/{vm}/resume" vms_resume(vm) -> WriteResponse;
    Post "/v1/vms/{vm}/resume-restore" vms_resume_restore(vm) -> WriteResponse;
    Post "/v1/vms/{vm}/run-once" vms_run_once(vm) body(VmRunOnceBody) -> WriteResponse;
    Get "/v1/vms/{vm}/screen" vms_screen(vm) -> NotJson;
    Get "/v1/vms/{vm}/serial-log" vms_serial_log(vm) -> SerialLog;
    Get "/v1/vms/{vm}/snapshot-details" vms_snapshot_details_list_details(vm) query(ReadQuery) -> List<SnapshotDetails>;
    Put "/v1/vms/{vm}/snapshot-schedule" vms_snapshot_schedule_schedule(vm) body(SnapshotSchedule) -> WriteResponse;
    Delete "/v1/vms/{vm}/snapshot-schedule" vms_snapshot_schedule_unschedule(vm) -> WriteResponse;
    Get "/v1/vms/{vm}/snapshots" vms_snapshots_list(vm) query(ReadQuery) -> Item<VmSnapshots>;
    Post "/v1/vms/{vm}/snapshots" vms_snapshots_create(vm) body(SnapshotCreate) -> WriteResponse;
    Delete "/v1/vms/{vm}/snapshots/{snapshot}" vms_snapshots_remove(vm, snapshot) -> WriteResponse;
    Delete "/v1/vms/{vm}/snapshots/{snapshot}/disks/{disk}" vms_snapshots_disks_remove_disk(vm, snapshot, disk)
        -> WriteResponse;
    Post "/v1/vms/{vm}/snapshots/{snapshot}/restore" vms_snapshots_restore(vm, snapshot)
        body(SnapshotRestore) -> WriteResponse;
    Post "/v1/vms/{vm}/start" vms_start(vm) body(VmStart) -> WriteResponse;
    Post "/v1/vms/{vm}/stop" vms_stop(vm) query(ShutdownQuery) body(VmStop) -> WriteResponse;
    Post "/v1/vms/{vm}/suspend" vms_suspend(vm) -> WriteResponse;
    Post "/v1/vms/{vm}/update" vms_update(vm) body(VmUpdate) -> WriteResponse;
    Get "/v1/vms/{vm}/usage" vms_usage_vm_usage(vm) query(ChartQuery) -> Chart;
    Get "/v1/vms/{vm}/why" vms_why(vm) query(ReadQuery) -> Item<PlacementExplanationView>;
    Get "/v1/warehouses" warehouses() -> List<WarehouseView>;
    Get "/v1/warehouses/local" warehouses_local_warehouse_election() -> WarehouseElection;
    Get "/v1/webhooks" webhooks_list() -> List<WebhookView>;
    Put "/v1/webhooks/{name}" webhooks_set(name) body(WebhookBody) -> WriteResponse;
    Delete "/v1/webhooks/{name}" webhooks_remove(name) -> WriteResponse;
    Post "/v1/webhooks/{name}/resend" webhooks_resend(name) body(WebhookResend) -> WriteResponse;
}
