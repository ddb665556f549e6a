//! The row types of the warehouse. Changing one changes the schema, and needs a new file in `migrations`.

use crate::table::rows;

rows! {
    /// One event from the stream.
    EventRow in "event" by { seq: i64, position: i64, } with {
        at_ms: i64,
        kind: String,
        /// `root@host/1`, `token/7`, ...
        actor: String,
        origin: i64,
        /// `vm/<id> host/<id>`.
        entities: String,
        /// JSON.
        data: String,
        /// The client address of a request with a token.
        address: Option<String>,
        /// The request's idempotency key.
        request: Option<String>,
    }

    /// A data center's configuration as of this batch.
    DataCenterRow in "data_center" by { data_center: i64, seq: i64, } with { at_ms: i64, name: String, removed: i64, }

    /// A cluster's configuration as of this batch.
    ClusterRow in "cluster" by { cluster: i64, seq: i64, } with {
        at_ms: i64,
        name: String,
        data_center: i64,
        /// The CPU model that all its hosts can provide to guests.
        cpu_model: String,
        removed: i64,
    }

    /// A host's configuration as of this batch.
    HostRow in "host" by { host: i64, seq: i64, } with {
        at_ms: i64,
        name: String,
        address: String,
        cluster: i64,
        cpu_threads: i64,
        /// The memory available to guests.
        memory_mib: i64,
        version: String,
        /// 1 if the host left the site.
        removed: i64,
        cpu_model: String,
        cpu_mhz: i64,
        sockets: i64,
        cores: i64,
        total_memory_mib: i64,
        swap_mib: i64,
        os: String,
        kernel: String,
        manufacturer: String,
        product: String,
        product_version: String,
        serial: String,
    }

    /// A host NIC's configuration as of this batch.
    HostNicRow in "host_nic" by { host: i64, name: String, seq: i64, } with {
        at_ms: i64,
        mac: String,
        speed_mbps: Option<i64>,
        /// The bond or bridge that the NIC belongs to.
        master: String,
        /// Space-separated.
        addresses: String,
        removed: i64,
    }

    /// A VM's configuration as of this batch.
    VmRow in "vm" by { vm: String, seq: i64, } with {
        at_ms: i64,
        name: String,
        cluster: i64,
        vcpus: i64,
        memory_mib: i64,
        run_strategy: String,
        highly_available: i64,
        /// 1 if the VM was deleted.
        removed: i64,
        sockets: i64,
        /// As reported by the guest agent.
        os: String,
        /// Space-separated.
        addresses: String,
    }

    /// A VM disk's configuration as of this batch.
    VmDiskRow in "vm_disk" by { vm: String, disk: String, seq: i64, } with {
        at_ms: i64,
        path: String,
        format: String,
        read_only: i64,
        shareable: i64,
        removed: i64,
    }

    /// A VM NIC's configuration as of this batch.
    VmNicRow in "vm_nic" by { vm: String, nic: String, seq: i64, } with {
        at_ms: i64,
        mac: String,
        bridge: String,
        removed: i64,
    }

    /// The status of a host or a VM from this batch on.
    StatusRow in "status" by {
        /// `host/<id>`, `vm/<id>`.
        entity: String,
        seq: i64,
    } with {
        at_ms: i64,
        /// As in `quorate host list` and `quorate vm list`, or `Removed` in the last row.
        status: String,
        /// For a VM, the host that has its permit.
        host: Option<i64>,
    }

    /// A new leader, detected by its first leader task.
    LeaderRow in "leader" by { seq: i64, } with { at_ms: i64, host: i64, }

    /// Maps the numeric entity ID in the statistics tables to a name.
    EntityRow in "entity" by { entity: i64, } with {
        /// `host/<id>`, `vm/<id>`, `vm/<id>/disk/<disk>`, ...
        name: String,
        /// The ID in the oVirt-compatible views.
        uuid: String,
        /// For a device, the host or VM that it belongs to.
        owner: Option<i64>,
    }

    /// A host at the end of a minute.
    HostMinuteRow in "host_minute" by { at_ms: i64, host: i64, } with {
        /// One of [`crate::tally::StatusClass`].
        status: i64,
        vms: i64,
        vcpus: i64,
        /// Seq of its configuration.
        version: i64,
    }

    /// A VM at the end of a minute.
    VmMinuteRow in "vm_minute" by {
        at_ms: i64,
        vm: i64,
        /// 0 if the VM had no permit.
        epoch: i64,
    } with {
        status: i64,
        host: Option<i64>,
        version: i64,
    }

    /// How long a host had a status in an hour.
    HostHourRow in "host_hour" by {
        /// The start of the hour.
        at_ms: i64,
        host: i64,
        status: i64,
    } with {
        status_ms: i64,
        version: i64,
    }

    /// How long a VM had a status in an hour.
    VmHourRow in "vm_hour" by { at_ms: i64, vm: i64, status: i64, } with {
        status_ms: i64,
        host: Option<i64>,
        version: i64,
    }

    /// A host's usage in a minute: means over `ms`, and maxima of the 15-second samples.
    HostUsageRow in "host_minute" by { at_ms: i64, host: i64, } with {
        ms: i64,
        cpu: Option<f64>,
        cpu_max: Option<f64>,
        cpu_user: Option<f64>,
        cpu_system: Option<f64>,
        load_1min: Option<f64>,
        load_1min_max: Option<f64>,
        memory: Option<f64>,
        memory_max: Option<f64>,
        swap_mib: Option<f64>,
        swap_mib_max: Option<f64>,
    }

    /// A VM's usage in a minute under one permit.
    VmUsageRow in "vm_minute" by { at_ms: i64, vm: i64, epoch: i64, } with {
        ms: i64,
        cpu: Option<f64>,
        cpu_max: Option<f64>,
        /// The CPU time of device emulation.
        cpu_devices: Option<f64>,
        memory: Option<f64>,
        memory_max: Option<f64>,
    }

    /// A VM disk's usage in a minute. Totals count from the start of the VM.
    DiskUsageRow in "disk_minute" by { at_ms: i64, disk: i64, epoch: i64, } with {
        ms: i64,
        /// 1 if the VM was still running at the end of the minute.
        at_end: i64,
        read_bytes: Option<f64>,
        read_bytes_max: Option<f64>,
        written_bytes: Option<f64>,
        written_bytes_max: Option<f64>,
        read_seconds: Option<f64>,
        read_seconds_max: Option<f64>,
        write_seconds: Option<f64>,
        write_seconds_max: Option<f64>,
        flush_seconds: Option<f64>,
        flush_seconds_max: Option<f64>,
        reads_total: i64,
        writes_total: i64,
        allocated_mib: Option<i64>,
        size_mib: Option<i64>,
    }

    /// The traffic of a host or VM NIC in a minute.
    NicUsageRow in "nic_minute" by { at_ms: i64, nic: i64, epoch: i64, } with {
        ms: i64,
        at_end: i64,
        received_bytes: Option<f64>,
        received_bytes_max: Option<f64>,
        sent_bytes: Option<f64>,
        sent_bytes_max: Option<f64>,
        received_total: i64,
        sent_total: i64,
        received_dropped_total: i64,
        sent_dropped_total: i64,
        speed_mbps: Option<i64>,
    }

    /// The usage of a file system that may hold VM disks, at the end of a minute.
    StorageUsageRow in "storage_minute" by { at_ms: i64, storage: i64, } with {
        ms: i64,
        used_mib: i64,
        available_mib: i64,
    }

    /// The position up to which a host's samples were read, in complete minutes.
    RingRow in "ring" by { host: i64, } with { sample: i64, }

    /// An hour or day that needs to be aggregated, possibly again.
    DirtyRow in "dirty" by {
        /// 1 hour, 24 hours.
        hours: i64,
        at_ms: i64,
    } with {}

    /// A state snapshot from which the history continues after a gap.
    BaseRow in "base" by { seq: i64, } with {
        at_ms: i64,
        /// JSON.
        entries: String,
    }

    /// A range of events that were trimmed before they were read.
    GapRow in "gap" by { after_seq: i64, } with { after_ms: i64, upto_seq: i64, upto_ms: i64, }
}

/// The rows that one batch adds.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Rows {
    pub events: Vec<EventRow>,
    /// Names of new hosts and VMs.
    pub entities: Vec<EntityRow>,
    pub data_centers: Vec<DataCenterRow>,
    pub clusters: Vec<ClusterRow>,
    pub hosts: Vec<HostRow>,
    pub host_nics: Vec<HostNicRow>,
    pub vms: Vec<VmRow>,
    pub vm_disks: Vec<VmDiskRow>,
    pub vm_nics: Vec<VmNicRow>,
    pub statuses: Vec<StatusRow>,
    pub leaders: Vec<LeaderRow>,
    /// The minutes and hours that ended before the batch.
    pub completed_periods: CompletedPeriods,
}

/// Completed minutes and hours.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CompletedPeriods {
    pub host_minutes: Vec<HostMinuteRow>,
    pub vm_minutes: Vec<VmMinuteRow>,
    pub host_hours: Vec<HostHourRow>,
    pub vm_hours: Vec<VmHourRow>,
}

/// A host's measurements for one minute.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Usage {
    pub host: Option<HostUsageRow>,
    pub vms: Vec<VmUsageRow>,
    pub disks: Vec<DiskUsageRow>,
    pub nics: Vec<NicUsageRow>,
    pub storage: Vec<StorageUsageRow>,
    /// The entities that these rows refer to.
    pub entities: Vec<EntityRow>,
}

impl Rows {
    /// Appends the rows of a later batch.
    pub fn append(&mut self, mut other: Rows) {
        self.events.append(&mut other.events);
        self.entities.append(&mut other.entities);
        self.data_centers.append(&mut other.data_centers);
        self.clusters.append(&mut other.clusters);
        self.hosts.append(&mut other.hosts);
        self.host_nics.append(&mut other.host_nics);
        self.vms.append(&mut other.vms);
        self.vm_disks.append(&mut other.vm_disks);
        self.vm_nics.append(&mut other.vm_nics);
        self.statuses.append(&mut other.statuses);
        self.leaders.append(&mut other.leaders);
        self.completed_periods.append(other.completed_periods);
    }

    /// The number of event, minute and hour rows to write.
    pub fn row_count(&self) -> usize {
        let CompletedPeriods { host_minutes, vm_minutes, host_hours, vm_hours } = &self.completed_periods;
        self.events.len() + host_minutes.len() + vm_minutes.len() + host_hours.len() + vm_hours.len()
    }
}

impl CompletedPeriods {
    fn append(&mut self, mut other: CompletedPeriods) {
        self.host_minutes.append(&mut other.host_minutes);
        self.vm_minutes.append(&mut other.vm_minutes);
        self.host_hours.append(&mut other.host_hours);
        self.vm_hours.append(&mut other.vm_hours);
    }
}
