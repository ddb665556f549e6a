-- What reports written for oVirt's data warehouse read, by the names of its tables and views: for PostgreSQL alone, which has their types.
--
-- Statements end with a semicolon at the end of a line. `ovirt.rs` adds the versioned names (v4_5_*, v4_4_*). A history_id is made of the moment
-- and of what the row is about, so that the newest row of a thing has its greatest id, and no two things share one.
--
-- An upgrade replaces each view in place, which keeps grants and users' own views. So a view may only gain columns, at its end.

CREATE SCHEMA IF NOT EXISTS ovirt;

-- Of a configuration: the seq of its batch. Statistics name it by the same. PostgreSQL gives <<, | and & the same precedence.
CREATE OR REPLACE FUNCTION ovirt.version(seq BIGINT, entity BIGINT) RETURNS BIGINT LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT (seq << 28) | (entity & 268435455)';
CREATE OR REPLACE FUNCTION ovirt.id(at_ms BIGINT, entity BIGINT, status BIGINT) RETURNS BIGINT LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT ((at_ms / 60000) << 37) | ((entity & 17179869183) << 3) | (COALESCE(status, 1) & 7)';
CREATE OR REPLACE FUNCTION ovirt.moment(at_ms BIGINT) RETURNS TIMESTAMPTZ LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT to_timestamp(at_ms / 1000.0)';
CREATE OR REPLACE FUNCTION ovirt.day(at_ms BIGINT) RETURNS DATE LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT (to_timestamp(at_ms / 1000.0) AT TIME ZONE ''UTC'')::DATE';
-- As in oVirt's API: the id of a disk on a storage domain, or else that of the VM's device.
CREATE OR REPLACE FUNCTION ovirt.disk_id(path TEXT, device TEXT) RETURNS UUID LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT COALESCE(SUBSTRING(path FROM ''^disk:([0-9a-f-]{36})$''), device)::UUID';
-- 25 hours ago.
CREATE OR REPLACE FUNCTION ovirt.yesterday() RETURNS BIGINT LANGUAGE SQL STABLE PARALLEL SAFE AS
    'SELECT (EXTRACT(EPOCH FROM now()) * 1000)::BIGINT - 90000000';
-- Percent of a card's speed, and at most all of it.
CREATE OR REPLACE FUNCTION ovirt.rate(bytes DOUBLE PRECISION, mbps BIGINT) RETURNS NUMERIC LANGUAGE SQL IMMUTABLE PARALLEL SAFE AS
    'SELECT LEAST(bytes * 8 / (COALESCE(mbps, 10000) * 10000.0), 100)::NUMERIC(24, 4)';

CREATE OR REPLACE VIEW datacenter_configuration AS
SELECT ovirt.version(seq, entity) AS history_id, uuid::UUID AS datacenter_id, d.name::VARCHAR AS datacenter_name,
       ''::VARCHAR AS datacenter_description, FALSE AS is_local_storage,
       ovirt.moment(MIN(at_ms) OVER same) AS create_date,
       CASE WHEN seq > MIN(seq) OVER same THEN ovirt.moment(at_ms) END AS update_date,
       CASE WHEN removed = 1 THEN ovirt.moment(at_ms) END AS delete_date
FROM data_center AS d JOIN entity AS e ON e.name = 'data_center/' || data_center WINDOW same AS (PARTITION BY data_center);

CREATE OR REPLACE VIEW cluster_configuration AS
SELECT ovirt.version(c.seq, e.entity) AS history_id, e.uuid::UUID AS cluster_id, c.name::VARCHAR AS cluster_name,
       ''::VARCHAR AS cluster_description, center.uuid::UUID AS datacenter_id, c.cpu_model::VARCHAR AS cpu_name,
       TRUE AS count_threads_as_cores, '4.7'::VARCHAR AS compatibility_version,
       ovirt.version((SELECT MAX(d.seq) FROM data_center AS d WHERE d.data_center = c.data_center AND d.seq <= c.seq), center.entity)
           AS datacenter_configuration_version,
       ovirt.moment(MIN(c.at_ms) OVER same) AS create_date,
       CASE WHEN c.seq > MIN(c.seq) OVER same THEN ovirt.moment(c.at_ms) END AS update_date,
       CASE WHEN c.removed = 1 THEN ovirt.moment(c.at_ms) END AS delete_date
FROM cluster AS c
JOIN entity AS e ON e.name = 'cluster/' || c.cluster
JOIN entity AS center ON center.name = 'data_center/' || c.data_center
WINDOW same AS (PARTITION BY c.cluster);

CREATE OR REPLACE VIEW host_configuration AS
SELECT ovirt.version(h.seq, e.entity) AS history_id, e.uuid::UUID AS host_id, h.serial::VARCHAR AS host_unique_id, h.name::VARCHAR AS host_name,
       of_cluster.uuid::UUID AS cluster_id, 0::SMALLINT AS host_type, h.address::VARCHAR AS fqdn_or_ip,
       CASE WHEN h.total_memory_mib > 0 THEN h.total_memory_mib ELSE h.memory_mib END::INTEGER AS memory_size_mb, h.swap_mib::INTEGER AS swap_size_mb,
       h.cpu_model::VARCHAR AS cpu_model, h.cores::SMALLINT AS number_of_cores, h.sockets::SMALLINT AS number_of_sockets,
       h.cpu_mhz::NUMERIC AS cpu_speed_mh, h.os::VARCHAR AS host_os, h.kernel::VARCHAR AS kernel_version, h.version::VARCHAR AS kvm_version,
       h.version::VARCHAR AS vdsm_version, 7443 AS vdsm_port, h.cpu_threads::SMALLINT AS threads_per_core, h.cpu_threads::SMALLINT AS number_of_threads,
       h.manufacturer::VARCHAR AS hardware_manufacturer, h.product::VARCHAR AS hardware_product_name,
       h.product_version::VARCHAR AS hardware_version, h.serial::VARCHAR AS hardware_serial_number,
       ovirt.version((SELECT MAX(c.seq) FROM cluster AS c WHERE c.cluster = h.cluster AND c.seq <= h.seq), of_cluster.entity)
           AS cluster_configuration_version,
       ovirt.moment(MIN(h.at_ms) OVER same) AS create_date,
       CASE WHEN h.seq > MIN(h.seq) OVER same THEN ovirt.moment(h.at_ms) END AS update_date,
       CASE WHEN h.removed = 1 THEN ovirt.moment(h.at_ms) END AS delete_date
FROM host AS h
JOIN entity AS e ON e.name = 'host/' || h.host
JOIN entity AS of_cluster ON of_cluster.name = 'cluster/' || h.cluster
WINDOW same AS (PARTITION BY h.host);

CREATE OR REPLACE VIEW host_interface_configuration AS
SELECT ovirt.version(n.seq, e.entity) AS history_id, e.uuid::UUID AS host_interface_id, n.name::VARCHAR AS host_interface_name,
       of_host.uuid::UUID AS host_id, 0::SMALLINT AS host_interface_type, n.speed_mbps::INTEGER AS host_interface_speed_bps,
       n.mac::VARCHAR AS mac_address, n.master::VARCHAR AS logical_network_name, split_part(n.addresses, '/', 1)::VARCHAR AS ip_address,
       NULL::VARCHAR AS gateway, n.name LIKE 'bond%' AS bond, NULLIF(n.master, '')::VARCHAR AS bond_name, NULL::INTEGER AS vlan_id,
       ovirt.version((SELECT MAX(h.seq) FROM host AS h WHERE h.host = n.host AND h.seq <= n.seq), of_host.entity) AS host_configuration_version,
       ovirt.moment(MIN(n.at_ms) OVER same) AS create_date,
       CASE WHEN n.seq > MIN(n.seq) OVER same THEN ovirt.moment(n.at_ms) END AS update_date,
       CASE WHEN n.removed = 1 THEN ovirt.moment(n.at_ms) END AS delete_date
FROM host_nic AS n
JOIN entity AS of_host ON of_host.name = 'host/' || n.host
JOIN entity AS e ON e.name = 'host/' || n.host || '/nic/' || n.name
WINDOW same AS (PARTITION BY n.host, n.name);

CREATE OR REPLACE VIEW vm_configuration AS
SELECT ovirt.version(v.seq, e.entity) AS history_id, v.vm::UUID AS vm_id, v.name::VARCHAR AS vm_name, ''::VARCHAR AS vm_description, 1::SMALLINT AS vm_type,
       of_cluster.uuid::UUID AS cluster_id, COALESCE(origin.template, '00000000-0000-0000-0000-000000000000')::UUID AS template_id,
       COALESCE(origin.name, 'Blank')::VARCHAR AS template_name,
       (v.vcpus / v.sockets)::SMALLINT AS cpu_per_socket, v.sockets::SMALLINT AS number_of_sockets, v.memory_mib::INTEGER AS memory_size_mb,
       CASE WHEN v.os ILIKE '%windows%' THEN 1 WHEN v.os = '' THEN 0 ELSE 5 END::SMALLINT AS operating_system, NULL::UUID AS default_host,
       v.highly_available = 1 AS high_availability, TRUE AS initialized, FALSE AS stateless, FALSE AS fail_back, 1::SMALLINT AS usb_policy,
       NULL::VARCHAR AS time_zone, NULL::UUID AS vm_pool_id, NULL::VARCHAR AS vm_pool_name, NULL::UUID AS created_by_user_id,
       ovirt.version((SELECT MAX(c.seq) FROM cluster AS c WHERE c.cluster = v.cluster AND c.seq <= v.seq), of_cluster.entity)
           AS cluster_configuration_version,
       NULL::BIGINT AS default_host_configuration_version,
       ovirt.moment(MIN(v.at_ms) OVER same) AS create_date,
       CASE WHEN v.seq > MIN(v.seq) OVER same THEN ovirt.moment(v.at_ms) END AS update_date,
       CASE WHEN v.removed = 1 THEN ovirt.moment(v.at_ms) END AS delete_date
FROM vm AS v
JOIN entity AS e ON e.name = 'vm/' || v.vm
JOIN entity AS of_cluster ON of_cluster.name = 'cluster/' || v.cluster
LEFT JOIN (SELECT DISTINCT ON (vm) vm, template, name FROM vm_template ORDER BY vm, seq DESC) AS origin ON origin.vm = v.vm
WINDOW same AS (PARTITION BY v.vm);

CREATE OR REPLACE VIEW vm_interface_configuration AS
SELECT ovirt.version(n.seq, e.entity) AS history_id, e.uuid::UUID AS vm_interface_id, n.nic::VARCHAR AS vm_interface_name,
       CASE m.model WHEN 'e1000e' THEN 6 ELSE 3 END::SMALLINT AS vm_interface_type,
       CASE m.model WHEN 'e1000e' THEN 1000 ELSE 10000 END AS vm_interface_speed_bps, n.mac::VARCHAR AS mac_address, n.bridge::VARCHAR AS logical_network_name,
       ovirt.version((SELECT MAX(v.seq) FROM vm AS v WHERE v.vm = n.vm AND v.seq <= n.seq), of_vm.entity) AS vm_configuration_version,
       ovirt.moment(MIN(n.at_ms) OVER same) AS create_date,
       CASE WHEN n.seq > MIN(n.seq) OVER same THEN ovirt.moment(n.at_ms) END AS update_date,
       CASE WHEN n.removed = 1 THEN ovirt.moment(n.at_ms) END AS delete_date
FROM vm_nic AS n
LEFT JOIN vm_nic_model AS m ON m.vm = n.vm AND m.nic = n.nic AND m.seq = n.seq
JOIN entity AS of_vm ON of_vm.name = 'vm/' || n.vm
JOIN entity AS e ON e.name = 'vm/' || n.vm || '/nic/' || n.nic
WINDOW same AS (PARTITION BY n.vm, n.nic);

-- The disks of VMs, then the disks that are attached to none. A disk that is a file outside of any domain has its sampled size.
CREATE OR REPLACE VIEW vm_disk_configuration AS
SELECT ovirt.version(d.seq, e.entity) AS history_id, ovirt.disk_id(d.path, e.uuid) AS vm_disk_id,
       CASE WHEN d.removed = 1 AND stored.removed = 0 THEN stored.name ELSE d.disk END::VARCHAR AS vm_disk_name, d.path::VARCHAR AS vm_disk_description,
       stored.domain::UUID AS storage_domain_id,
       COALESCE(stored.size_mib, (SELECT u.size_mib FROM disk_hour AS u WHERE u.disk = e.entity ORDER BY u.at_ms DESC LIMIT 1))::INTEGER AS vm_disk_size_mb,
       0::SMALLINT AS vm_disk_type, CASE COALESCE(stored.format, d.format) WHEN 'raw' THEN 5 ELSE 4 END::SMALLINT AS vm_disk_format,
       d.shareable = 1 AS is_shared,
       ovirt.moment(MIN(d.at_ms) OVER same) AS create_date,
       CASE WHEN d.seq > MIN(d.seq) OVER same THEN ovirt.moment(d.at_ms) END AS update_date,
       CASE WHEN d.removed = 1 AND COALESCE(stored.removed, 1) = 1 THEN ovirt.moment(d.at_ms) END AS delete_date
FROM (SELECT vm_disk.*, LEAD(seq) OVER (PARTITION BY vm, disk ORDER BY seq) AS next_seq FROM vm_disk) AS d
JOIN entity AS e ON e.name = 'vm/' || d.vm || '/disk/' || d.disk
LEFT JOIN LATERAL (SELECT s.name, s.domain, s.size_mib, s.format, s.removed FROM stored_disk AS s
                   WHERE d.path LIKE 'disk:%' AND s.disk = SUBSTR(d.path, 6) AND (d.next_seq IS NULL OR s.seq < d.next_seq)
                   ORDER BY s.seq DESC LIMIT 1) AS stored ON TRUE
WINDOW same AS (PARTITION BY d.vm, d.disk)
UNION ALL
SELECT ovirt.version(s.seq, e.entity), e.uuid::UUID, s.name::VARCHAR, ('disk:' || s.disk)::VARCHAR, s.domain::UUID, s.size_mib::INTEGER,
       0::SMALLINT, CASE s.format WHEN 'raw' THEN 5 ELSE 4 END::SMALLINT, s.shareable = 1,
       ovirt.moment(MIN(s.at_ms) OVER same),
       CASE WHEN s.seq > MIN(s.seq) OVER same THEN ovirt.moment(s.at_ms) END,
       CASE WHEN s.removed = 1 THEN ovirt.moment(s.at_ms) END
FROM stored_disk AS s JOIN entity AS e ON e.name = 'disk/' || s.disk
WHERE s.content <> 'variables' AND NOT EXISTS (
    SELECT 1 FROM vm_disk AS d WHERE d.path = 'disk:' || s.disk AND d.removed = 0
    AND d.seq = (SELECT MAX(n.seq) FROM vm_disk AS n WHERE n.vm = d.vm AND n.disk = d.disk))
WINDOW same AS (PARTITION BY s.disk);

CREATE OR REPLACE VIEW vm_device_history AS
SELECT ovirt.version(d.seq, e.entity) AS history_id, d.vm::UUID AS vm_id, ovirt.disk_id(d.path, e.uuid) AS device_id, d.type::VARCHAR AS type,
       ''::VARCHAR AS address,
       TRUE AS is_managed, TRUE AS is_plugged, d.read_only = 1 AS is_readonly,
       ovirt.version((SELECT MAX(v.seq) FROM vm AS v WHERE v.vm = d.vm AND v.seq <= d.seq), of_vm.entity) AS vm_configuration_version,
       ovirt.version(d.seq, e.entity) AS device_configuration_version,
       ovirt.moment(MIN(d.at_ms) OVER same) AS create_date,
       CASE WHEN d.seq > MIN(d.seq) OVER same THEN ovirt.moment(d.at_ms) END AS update_date,
       CASE WHEN d.removed = 1 THEN ovirt.moment(d.at_ms) END AS delete_date
FROM (SELECT vm, disk AS id, 'disk' AS part, 'disk' AS type, seq, at_ms, read_only, removed, path FROM vm_disk
      UNION ALL SELECT vm, nic, 'nic', 'interface', seq, at_ms, 0, removed, '' FROM vm_nic) AS d
JOIN entity AS of_vm ON of_vm.name = 'vm/' || d.vm
JOIN entity AS e ON e.name = 'vm/' || d.vm || '/' || d.part || '/' || d.id
WINDOW same AS (PARTITION BY e.entity);

-- storage_type has the numbers of oVirt's StorageType: a shared directory is POSIXFS, and LUNs without an iSCSI target are FCP.
CREATE OR REPLACE VIEW storage_domain_configuration AS
SELECT ovirt.version(d.seq, e.entity) AS history_id, e.uuid::UUID AS storage_domain_id, d.name::VARCHAR AS storage_domain_name,
       1::SMALLINT AS storage_domain_type,
       CASE d.storage_type WHEN 'nfs' THEN 1 WHEN 'block' THEN 2 WHEN 'rbd' THEN 2 WHEN 'iscsi' THEN 3 WHEN 'local' THEN 4
                           ELSE 6 END::SMALLINT AS storage_type,
       ovirt.moment(MIN(d.at_ms) OVER same) AS create_date,
       CASE WHEN d.seq > MIN(d.seq) OVER same THEN ovirt.moment(d.at_ms) END AS update_date,
       CASE WHEN d.removed = 1 THEN ovirt.moment(d.at_ms) END AS delete_date
FROM storage_domain AS d JOIN entity AS e ON e.name = 'domain/' || d.domain
WINDOW same AS (PARTITION BY d.domain);

CREATE OR REPLACE VIEW datacenter_storage_domain_map AS
SELECT ovirt.version(d.seq, e.entity) AS history_id, e.uuid::UUID AS storage_domain_id, center.uuid::UUID AS datacenter_id,
       ovirt.moment(d.first_ms) AS attach_date,
       CASE WHEN d.removed = 1 OR d.phase = 'detached' THEN ovirt.moment(d.at_ms) END AS detach_date
FROM (SELECT DISTINCT ON (domain) storage_domain.*, MIN(at_ms) OVER (PARTITION BY domain) AS first_ms
      FROM storage_domain ORDER BY domain, seq DESC) AS d
JOIN entity AS e ON e.name = 'domain/' || d.domain
JOIN entity AS center ON center.name = 'data_center/' || d.data_center;

CREATE OR REPLACE VIEW ovirt.latest_storage_domain_map AS SELECT * FROM datacenter_storage_domain_map WHERE detach_date IS NULL;

-- Dashboards read the last 1443 minutes here, and hours before.
CREATE OR REPLACE VIEW host_samples_history AS
SELECT ovirt.id(at_ms, host, status) AS history_id, ovirt.moment(at_ms) AS history_datetime, uuid::UUID AS host_id, status::SMALLINT AS host_status,
       60 AS seconds_in_status, 1::NUMERIC(7, 2) AS minutes_in_status, memory::SMALLINT AS memory_usage_percent, 0::BIGINT AS ksm_shared_memory_mb,
       cpu::SMALLINT AS cpu_usage_percent, 0::SMALLINT AS ksm_cpu_percent, vms::SMALLINT AS active_vms, vms::SMALLINT AS total_vms,
       vcpus::INTEGER AS total_vms_vcpus, (load_1min * 100)::INTEGER AS cpu_load, cpu_system::SMALLINT AS system_cpu_usage_percent,
       cpu_user::SMALLINT AS user_cpu_usage_percent, swap_mib::INTEGER AS swap_used_mb, ovirt.version(version, host) AS host_configuration_version
FROM checked_host_minute JOIN entity ON entity = host WHERE status IS NOT NULL AND at_ms > ovirt.yesterday();

CREATE OR REPLACE VIEW vm_samples_history AS
SELECT ovirt.id(at_ms, vm, status) AS history_id, ovirt.moment(at_ms) AS history_datetime, e.uuid::UUID AS vm_id, status::SMALLINT AS vm_status,
       60 AS seconds_in_status, 1::NUMERIC(7, 2) AS minutes_in_status, cpu::SMALLINT AS cpu_usage_percent, memory::SMALLINT AS memory_usage_percent,
       cpu::SMALLINT AS user_cpu_usage_percent, cpu_devices::SMALLINT AS system_cpu_usage_percent,
       (SELECT v.addresses::VARCHAR FROM vm AS v WHERE e.name = 'vm/' || v.vm AND v.seq = version) AS vm_ip, NULL::VARCHAR AS vm_client_ip,
       h.uuid::UUID AS currently_running_on_host, NULL::UUID AS current_user_id, NULL::BOOLEAN AS user_logged_in_to_guest, NULL::TEXT AS disks_usage,
       ovirt.version(version, vm) AS vm_configuration_version,
       (SELECT ovirt.version(m.version, m.host) FROM host_minute AS m WHERE m.host = vm_minute.host AND m.at_ms = vm_minute.at_ms)
           AS current_host_configuration_version,
       NULL::BIGINT AS memory_buffered_kb, NULL::BIGINT AS memory_cached_kb
FROM checked_vm_minute AS vm_minute JOIN entity AS e ON e.entity = vm LEFT JOIN entity AS h ON h.entity = host
WHERE status IS NOT NULL AND at_ms > ovirt.yesterday();

CREATE OR REPLACE VIEW vm_disk_samples_history AS
SELECT ovirt.id(at_ms, disk, 1) AS history_id, ovirt.moment(at_ms) AS history_datetime,
       ovirt.disk_id((SELECT d.path FROM vm_disk AS d WHERE d.vm = SPLIT_PART(e.name, '/', 2) AND d.disk = SPLIT_PART(e.name, '/', 4)
                      AND d.at_ms <= disk_minute.at_ms ORDER BY d.seq DESC LIMIT 1), e.uuid) AS vm_disk_id, 1::SMALLINT AS vm_disk_status,
       60 AS seconds_in_status, 1::NUMERIC(7, 2) AS minutes_in_status, allocated_mib::INTEGER AS vm_disk_actual_size_mb,
       read_bytes::BIGINT AS read_rate_bytes_per_second, reads_total::NUMERIC(20) AS read_ops_total_count, read_seconds::NUMERIC(18, 9) AS read_latency_seconds,
       written_bytes::BIGINT AS write_rate_bytes_per_second, writes_total::NUMERIC(20) AS write_ops_total_count,
       write_seconds::NUMERIC(18, 9) AS write_latency_seconds, flush_seconds::NUMERIC(18, 9) AS flush_latency_seconds,
       (SELECT ovirt.version(MAX(d.seq), disk_minute.disk) FROM vm_disk AS d
        WHERE e.name = 'vm/' || d.vm || '/disk/' || d.disk AND d.at_ms <= disk_minute.at_ms) AS vm_disk_configuration_version
FROM disk_minute JOIN entity AS e ON entity = disk WHERE at_end = 1 AND at_ms > ovirt.yesterday();

CREATE OR REPLACE VIEW vm_interface_samples_history AS
SELECT ovirt.id(at_ms, nic, 1) AS history_id, ovirt.moment(at_ms) AS history_datetime, uuid::UUID AS vm_interface_id,
       ovirt.rate(received_bytes, speed_mbps) AS receive_rate_percent, ovirt.rate(sent_bytes, speed_mbps) AS transmit_rate_percent,
       received_total::NUMERIC(20) AS received_total_byte, sent_total::NUMERIC(20) AS transmitted_total_byte,
       received_dropped_total::NUMERIC(20) AS received_dropped_total_packets, sent_dropped_total::NUMERIC(20) AS transmitted_dropped_total_packets,
       (SELECT ovirt.version(MAX(n.seq), nic_minute.nic) FROM vm_nic AS n
        WHERE e.name = 'vm/' || n.vm || '/nic/' || n.nic AND n.at_ms <= nic_minute.at_ms) AS vm_interface_configuration_version
FROM nic_minute JOIN entity AS e ON entity = nic WHERE at_end = 1 AND at_ms > ovirt.yesterday() AND e.name LIKE 'vm/%';

CREATE OR REPLACE VIEW host_interface_samples_history AS
SELECT ovirt.id(at_ms, nic, 1) AS history_id, ovirt.moment(at_ms) AS history_datetime, uuid::UUID AS host_interface_id,
       ovirt.rate(received_bytes, speed_mbps) AS receive_rate_percent, ovirt.rate(sent_bytes, speed_mbps) AS transmit_rate_percent,
       received_total::NUMERIC(20) AS received_total_byte, sent_total::NUMERIC(20) AS transmitted_total_byte,
       received_dropped_total::NUMERIC(20) AS received_dropped_total_packets, sent_dropped_total::NUMERIC(20) AS transmitted_dropped_total_packets,
       (SELECT ovirt.version(MAX(n.seq), nic_minute.nic) FROM host_nic AS n
        WHERE e.name = 'host/' || n.host || '/nic/' || n.name AND n.at_ms <= nic_minute.at_ms) AS host_interface_configuration_version
FROM nic_minute JOIN entity AS e ON entity = nic WHERE at_end = 1 AND at_ms > ovirt.yesterday() AND e.name LIKE 'host/%';

CREATE OR REPLACE VIEW storage_domain_samples_history AS
SELECT ovirt.id(at_ms, storage, 1) AS history_id, ovirt.moment(at_ms) AS history_datetime, uuid::UUID AS storage_domain_id, 1::SMALLINT AS storage_domain_status,
       60 AS seconds_in_status, 1::NUMERIC(7, 2) AS minutes_in_status, (available_mib / 1024)::INTEGER AS available_disk_size_gb,
       (used_mib / 1024)::INTEGER AS used_disk_size_gb,
       (SELECT ovirt.version(MAX(d.seq), storage) FROM storage_domain AS d
        WHERE d.domain = e.uuid AND d.at_ms <= storage_minute.at_ms) AS storage_configuration_version
FROM storage_minute JOIN entity AS e ON entity = storage WHERE e.name LIKE 'domain/%';

-- GRAINS: what follows is made twice, of hours and of days.
CREATE OR REPLACE VIEW host_{ovirt}_history AS
SELECT ovirt.id(at_ms, host, status) AS history_id, ovirt.{moment}(at_ms) AS history_datetime, uuid::UUID AS host_id, status::SMALLINT AS host_status,
       (status_ms / 1000)::INTEGER AS seconds_in_status, (status_ms / 60000.0)::NUMERIC(7, 2) AS minutes_in_status,
       memory::SMALLINT AS memory_usage_percent, memory_max::SMALLINT AS max_memory_usage, 0::BIGINT AS ksm_shared_memory_mb, 0::BIGINT AS max_ksm_shared_memory_mb,
       cpu::SMALLINT AS cpu_usage_percent, cpu_max::SMALLINT AS max_cpu_usage, 0::SMALLINT AS ksm_cpu_percent, 0::SMALLINT AS max_ksm_cpu_percent,
       vms::SMALLINT AS active_vms, vms_max::SMALLINT AS max_active_vms, vms::SMALLINT AS total_vms, vms_max::SMALLINT AS max_total_vms,
       vcpus::INTEGER AS total_vms_vcpus, vcpus_max::INTEGER AS max_total_vms_vcpus,
       (load_1min * 100)::INTEGER AS cpu_load, (load_1min_max * 100)::INTEGER AS max_cpu_load,
       cpu_system::SMALLINT AS system_cpu_usage_percent, cpu_max::SMALLINT AS max_system_cpu_usage_percent,
       cpu_user::SMALLINT AS user_cpu_usage_percent, cpu_max::SMALLINT AS max_user_cpu_usage_percent,
       swap_mib::INTEGER AS swap_used_mb, swap_mib_max::INTEGER AS max_swap_used_mb, ovirt.version(version, host) AS host_configuration_version
FROM checked_host_{grain} JOIN entity ON entity = host WHERE status_ms >= 300;

CREATE OR REPLACE VIEW vm_{ovirt}_history AS
SELECT ovirt.id(at_ms, vm, status) AS history_id, ovirt.{moment}(at_ms) AS history_datetime, e.uuid::UUID AS vm_id, status::SMALLINT AS vm_status,
       (status_ms / 1000)::INTEGER AS seconds_in_status, (status_ms / 60000.0)::NUMERIC(7, 2) AS minutes_in_status,
       cpu::SMALLINT AS cpu_usage_percent, cpu_max::SMALLINT AS max_cpu_usage, memory::SMALLINT AS memory_usage_percent, memory_max::SMALLINT AS max_memory_usage,
       cpu::SMALLINT AS user_cpu_usage_percent, cpu_max::SMALLINT AS max_user_cpu_usage_percent,
       cpu_devices::SMALLINT AS system_cpu_usage_percent, cpu_devices::SMALLINT AS max_system_cpu_usage_percent,
       (SELECT v.addresses::VARCHAR FROM vm AS v WHERE e.name = 'vm/' || v.vm AND v.seq = version) AS vm_ip,
       h.uuid::UUID AS currently_running_on_host, NULL::UUID AS current_user_id, NULL::TEXT AS disks_usage,
       ovirt.version(version, vm) AS vm_configuration_version,
       (SELECT ovirt.version(MAX(o.version), o.host) FROM host_{grain} AS o WHERE o.host = vm_{grain}.host AND o.at_ms = vm_{grain}.at_ms GROUP BY o.host)
           AS current_host_configuration_version,
       NULL::BIGINT AS memory_buffered_kb, NULL::BIGINT AS memory_cached_kb, NULL::BIGINT AS max_memory_buffered_kb, NULL::BIGINT AS max_memory_cached_kb
FROM checked_vm_{grain} AS vm_{grain} JOIN entity AS e ON e.entity = vm LEFT JOIN entity AS h ON h.entity = host WHERE status_ms >= 300;

CREATE OR REPLACE VIEW vm_disk_{ovirt}_history AS
SELECT ovirt.id(at_ms, disk, 1) AS history_id, ovirt.{moment}(at_ms) AS history_datetime,
       ovirt.disk_id((SELECT d.path FROM vm_disk AS d WHERE d.vm = SPLIT_PART(e.name, '/', 2) AND d.disk = SPLIT_PART(e.name, '/', 4)
                      AND d.at_ms <= disk_{grain}.at_ms + {length} ORDER BY d.seq DESC LIMIT 1), e.uuid) AS vm_disk_id, 1::SMALLINT AS vm_disk_status,
       (ms / 1000)::INTEGER AS seconds_in_status, (ms / 60000.0)::NUMERIC(7, 2) AS minutes_in_status, allocated_mib::INTEGER AS vm_disk_actual_size_mb,
       read_bytes::BIGINT AS read_rate_bytes_per_second, read_bytes_max::BIGINT AS max_read_rate_bytes_per_second, reads_total::NUMERIC(20) AS read_ops_total_count,
       read_seconds::NUMERIC(18, 9) AS read_latency_seconds, read_seconds_max::NUMERIC(18, 9) AS max_read_latency_seconds,
       written_bytes::BIGINT AS write_rate_bytes_per_second, written_bytes_max::BIGINT AS max_write_rate_bytes_per_second,
       writes_total::NUMERIC(20) AS write_ops_total_count, write_seconds::NUMERIC(18, 9) AS write_latency_seconds,
       write_seconds_max::NUMERIC(18, 9) AS max_write_latency_seconds, flush_seconds::NUMERIC(18, 9) AS flush_latency_seconds,
       flush_seconds_max::NUMERIC(18, 9) AS max_flush_latency_seconds,
       (SELECT ovirt.version(MAX(d.seq), disk_{grain}.disk) FROM vm_disk AS d
        WHERE e.name = 'vm/' || d.vm || '/disk/' || d.disk AND d.at_ms <= disk_{grain}.at_ms + {length}) AS vm_disk_configuration_version
FROM disk_{grain} JOIN entity AS e ON entity = disk WHERE ms >= 300;

CREATE OR REPLACE VIEW vm_interface_{ovirt}_history AS
SELECT ovirt.id(at_ms, nic, 1) AS history_id, ovirt.{moment}(at_ms) AS history_datetime, uuid::UUID AS vm_interface_id,
       ovirt.rate(received_bytes, speed_mbps) AS receive_rate_percent, ovirt.rate(received_bytes_max, speed_mbps) AS max_receive_rate_percent,
       ovirt.rate(sent_bytes, speed_mbps) AS transmit_rate_percent, ovirt.rate(sent_bytes_max, speed_mbps) AS max_transmit_rate_percent,
       received_total::NUMERIC(20) AS received_total_byte, sent_total::NUMERIC(20) AS transmitted_total_byte,
       received_dropped_total::NUMERIC(20) AS received_dropped_total_packets, sent_dropped_total::NUMERIC(20) AS transmitted_dropped_total_packets,
       (SELECT ovirt.version(MAX(n.seq), nic_{grain}.nic) FROM vm_nic AS n
        WHERE e.name = 'vm/' || n.vm || '/nic/' || n.nic AND n.at_ms <= nic_{grain}.at_ms + {length}) AS vm_interface_configuration_version
FROM nic_{grain} JOIN entity AS e ON entity = nic WHERE e.name LIKE 'vm/%';

CREATE OR REPLACE VIEW host_interface_{ovirt}_history AS
SELECT ovirt.id(at_ms, nic, 1) AS history_id, ovirt.{moment}(at_ms) AS history_datetime, uuid::UUID AS host_interface_id,
       ovirt.rate(received_bytes, speed_mbps) AS receive_rate_percent, ovirt.rate(received_bytes_max, speed_mbps) AS max_receive_rate_percent,
       ovirt.rate(sent_bytes, speed_mbps) AS transmit_rate_percent, ovirt.rate(sent_bytes_max, speed_mbps) AS max_transmit_rate_percent,
       received_total::NUMERIC(20) AS received_total_byte, sent_total::NUMERIC(20) AS transmitted_total_byte,
       received_dropped_total::NUMERIC(20) AS received_dropped_total_packets, sent_dropped_total::NUMERIC(20) AS transmitted_dropped_total_packets,
       (SELECT ovirt.version(MAX(n.seq), nic_{grain}.nic) FROM host_nic AS n
        WHERE e.name = 'host/' || n.host || '/nic/' || n.name AND n.at_ms <= nic_{grain}.at_ms + {length}) AS host_interface_configuration_version
FROM nic_{grain} JOIN entity AS e ON entity = nic WHERE e.name LIKE 'host/%';

CREATE OR REPLACE VIEW storage_domain_{ovirt}_history AS
SELECT ovirt.id(at_ms, storage, 1) AS history_id, ovirt.{moment}(at_ms) AS history_datetime, uuid::UUID AS storage_domain_id, 1::SMALLINT AS storage_domain_status,
       (ms / 1000)::INTEGER AS seconds_in_status, (ms / 60000.0)::NUMERIC(7, 2) AS minutes_in_status, (available_mib / 1024)::INTEGER AS available_disk_size_gb,
       (used_mib / 1024)::INTEGER AS used_disk_size_gb,
       (SELECT ovirt.version(MAX(d.seq), storage) FROM storage_domain AS d
        WHERE d.domain = e.uuid AND d.at_ms <= storage_{grain}.at_ms + {length}) AS storage_configuration_version
FROM storage_{grain} JOIN entity AS e ON entity = storage WHERE e.name LIKE 'domain/%';

CREATE OR REPLACE VIEW statistics_vms_users_usage_{ovirt} AS
SELECT 0::BIGINT AS history_id, ovirt.{moment}(0) AS history_datetime, NULL::UUID AS user_id, NULL::UUID AS vm_id, 0::NUMERIC(7, 2) AS session_time_in_minutes,
       0::SMALLINT AS cpu_usage_percent, 0::SMALLINT AS max_cpu_usage, 0::SMALLINT AS memory_usage_percent, 0::SMALLINT AS max_memory_usage,
       0::SMALLINT AS user_cpu_usage_percent, 0::SMALLINT AS max_user_cpu_usage_percent, 0::SMALLINT AS system_cpu_usage_percent,
       0::SMALLINT AS max_system_cpu_usage_percent, ''::VARCHAR AS vm_ip, ''::VARCHAR AS vm_client_ip, FALSE AS user_logged_in_to_guest,
       NULL::UUID AS currently_running_on_host, 0::BIGINT AS vm_configuration_version, 0::BIGINT AS current_host_configuration_version
WHERE FALSE;
-- END OF GRAINS

CREATE OR REPLACE VIEW tag_details AS
SELECT 0 AS history_id, NULL::UUID AS tag_id, ''::VARCHAR AS tag_name, ''::VARCHAR AS tag_description, ''::VARCHAR AS tag_path, 0::SMALLINT AS tag_level,
       NULL::TIMESTAMPTZ AS create_date, NULL::TIMESTAMPTZ AS update_date, NULL::TIMESTAMPTZ AS delete_date
WHERE FALSE;

CREATE OR REPLACE VIEW tag_relations_history AS
SELECT 0 AS history_id, NULL::UUID AS entity_id, 0::SMALLINT AS entity_type, NULL::UUID AS parent_id, NULL::TIMESTAMPTZ AS attach_date,
       NULL::TIMESTAMPTZ AS detach_date
WHERE FALSE;

-- Quorate has one full name, which is in first_name.
CREATE OR REPLACE VIEW ovirt.users AS
SELECT uuid::UUID AS user_id, full_name::VARCHAR AS first_name, ''::VARCHAR AS last_name, directory::VARCHAR AS domain,
       LEFT(account, -LENGTH(directory) - 1)::VARCHAR AS username, ''::VARCHAR AS department, ''::VARCHAR AS user_role_title, ''::VARCHAR AS email,
       COALESCE(external_id, '') AS external_id, disabled = 0 AND removed = 0 AS active,
       ovirt.moment(MIN(at_ms) OVER same) AS create_date,
       CASE WHEN seq > MIN(seq) OVER same THEN ovirt.moment(at_ms) END AS update_date,
       CASE WHEN removed = 1 THEN ovirt.moment(at_ms) END AS delete_date, seq = MAX(seq) OVER same AS is_latest
FROM site_user WINDOW same AS (PARTITION BY account);

CREATE OR REPLACE VIEW users_details_history AS
SELECT user_id, first_name, last_name, domain, username, department, user_role_title, email, external_id, active, create_date, update_date, delete_date
FROM ovirt.users;

CREATE OR REPLACE VIEW ovirt.latest_users AS
SELECT user_id, first_name, last_name, domain, username, department, user_role_title, email, external_id, active, create_date, update_date, delete_date
FROM ovirt.users WHERE is_latest AND delete_date IS NULL;

CREATE OR REPLACE VIEW history_configuration AS
SELECT * FROM (VALUES
    ('default_language'::VARCHAR, 'en_US'::VARCHAR, NULL::TIMESTAMPTZ),
    ('HourlyAggFailed', 'false', NULL),
    ('EngineFQDN', (SELECT site FROM warehouse)::VARCHAR, NULL),
    ('firstSync', 'false', (SELECT ovirt.moment(MIN(at_ms)) FROM host)),
    ('lastSync', NULL, (SELECT ovirt.moment(MAX(at_ms)) FROM host_minute)),
    ('lastHourAggr', NULL, (SELECT ovirt.moment(MAX(at_ms)) FROM host_hour WHERE ms > 0)),
    ('lastDayAggr', NULL, (SELECT ovirt.moment(MAX(at_ms)) FROM host_day))
) AS settings (var_name, var_value, var_datetime);

-- A row an hour, as the start page of the engine joins them.
CREATE OR REPLACE VIEW calendar AS
SELECT hour AS the_datetime, hour::DATE AS the_date, date_part('year', hour)::SMALLINT AS the_year, date_part('month', hour)::SMALLINT AS the_month,
       to_char(hour, 'FMMonth')::VARCHAR AS month_name, date_part('day', hour)::SMALLINT AS the_day, to_char(hour, 'FMDay')::VARCHAR AS day_name,
       date_part('hour', hour)::SMALLINT AS the_hour
FROM generate_series(TIMESTAMP '2020-01-01', TIMESTAMP '2051-01-01', INTERVAL '1 hour') AS hour;

CREATE OR REPLACE VIEW enum_translator AS
SELECT type::VARCHAR AS enum_type, key::SMALLINT AS enum_key, 'en_US'::VARCHAR AS language_code, value::VARCHAR AS value FROM (VALUES
    ('HOST_STATUS', -1, 'Unknown Status'), ('HOST_STATUS', 1, 'Up'), ('HOST_STATUS', 2, 'Maintenance'), ('HOST_STATUS', 3, 'Problematic'),
    ('VM_STATUS', -1, 'Unknown Status'), ('VM_STATUS', 0, 'Down'), ('VM_STATUS', 1, 'Up'), ('VM_STATUS', 2, 'Paused'), ('VM_STATUS', 3, 'Problematic'),
    ('VM_TYPE', 0, 'Desktop'), ('VM_TYPE', 1, 'Server'), ('HOST_TYPE', 0, 'Enterprise Linux'),
    ('OS_TYPE', 0, 'Other OS'), ('OS_TYPE', 1, 'Windows'), ('OS_TYPE', 5, 'Other Linux'),
    ('VM_DISK_STATUS', 1, 'OK'), ('VM_DISK_STATUS', 2, 'Locked'), ('VM_DISK_STATUS', 4, 'Illegal'),
    ('VM_DISK_FORMAT', 4, 'COW'), ('VM_DISK_FORMAT', 5, 'RAW'), ('VM_DISK_TYPE', 0, 'Unassigned'),
    ('VM_INTERFACE_TYPE', 3, 'Red Hat VirtIO'), ('VM_INTERFACE_TYPE', 6, 'e1000e'),
    ('HOST_INTERFACE_TYPE', 0, 'Unassigned'), ('USB_POLICY', 0, 'Enabled'), ('USB_POLICY', 1, 'Disabled'),
    ('STORAGE_DOMAIN_TYPE', 0, 'Master'), ('STORAGE_DOMAIN_TYPE', 1, 'Data'), ('STORAGE_DOMAIN_TYPE', 2, 'ISO'), ('STORAGE_DOMAIN_TYPE', 3, 'Export'),
    ('STORAGE_DOMAIN_STATUS', 0, 'Unattached'), ('STORAGE_DOMAIN_STATUS', 1, 'Active'), ('STORAGE_DOMAIN_STATUS', 2, 'Inactive'),
    ('STORAGE_DOMAIN_STATUS', 4, 'Locked'), ('STORAGE_TYPE', 1, 'NFS'), ('STORAGE_TYPE', 2, 'FCP'), ('STORAGE_TYPE', 3, 'iSCSI'), ('STORAGE_TYPE', 4, 'Local'),
    ('STORAGE_TYPE', 6, 'POSIX compliant FS')
) AS known (type, key, value);
