-- Unknown time in the views. Where the samples do not confirm the log, a numeric status is -1 and a named one 'Unobserved'.
--
-- PostgreSQL replaces a view in place, which keeps grants and users' views. SQLite cannot, so it also runs the marked lines.

-- 1: the vCPUs of the guest did not run, and hardly ran before that either.
ALTER TABLE unobserved ADD COLUMN may_be_idle BIGINT NOT NULL DEFAULT 0;
CREATE INDEX unobserved_vm ON unobserved (vm, from_ms);

-- The unconfirmed parts of the row of `status` with this entity's name and this seq. to_ms is NULL while a part lasts.
CREATE TABLE unknown_period (
    entity BIGINT NOT NULL,
    seq BIGINT NOT NULL,
    from_ms BIGINT NOT NULL,
    to_ms BIGINT,
    PRIMARY KEY (entity, seq, from_ms)
);

-- The log's statuses, plus a row at the start and at the end of each unknown period. `step` orders rows of one millisecond.
CREATE VIEW checked_status AS
SELECT entity, seq, at_ms, 0 AS step, status, host FROM status
UNION ALL
SELECT s.entity, s.seq, edge.at_ms, edge.step, CASE edge.step WHEN 2 THEN 'Unobserved' ELSE s.status END, s.host
FROM (SELECT entity, seq, from_ms AS at_ms, 2 AS step FROM unknown_period
      UNION ALL SELECT entity, seq, to_ms, 1 FROM unknown_period WHERE to_ms IS NOT NULL) AS edge
JOIN entity AS e ON e.entity = edge.entity
JOIN status AS s ON s.entity = e.name AND s.seq = edge.seq
WHERE NOT EXISTS (SELECT 1 FROM status AS later WHERE later.entity = s.entity AND later.seq > s.seq AND later.at_ms <= edge.at_ms);

CREATE VIEW v1_host_logged_statuses AS
SELECT host_id, name, status, from_ms, to_ms
FROM (SELECT entity, status, at_ms AS from_ms, LEAD(at_ms) OVER (PARTITION BY entity ORDER BY seq) AS to_ms FROM status) AS held
JOIN v1_host_names ON entity = 'host/' || host_id;

-- SQLite only: DROP VIEW v1_host_statuses;
CREATE OR REPLACE VIEW v1_host_statuses AS
SELECT host_id, name, status, from_ms, to_ms
FROM (SELECT entity, status, at_ms AS from_ms, LEAD(at_ms) OVER (PARTITION BY entity ORDER BY seq, at_ms, step) AS to_ms FROM checked_status) AS held
JOIN v1_host_names ON entity = 'host/' || host_id;

CREATE VIEW v1_vm_logged_statuses AS
SELECT vm_id, vms.name, status, host_id, hosts.name AS host_name, from_ms, to_ms
FROM (SELECT entity, status, host, at_ms AS from_ms, LEAD(at_ms) OVER (PARTITION BY entity ORDER BY seq) AS to_ms FROM status) AS held
JOIN v1_vm_names AS vms ON entity = 'vm/' || vm_id
LEFT JOIN v1_host_names AS hosts ON host_id = host;

-- SQLite only: DROP VIEW v1_vm_statuses;
CREATE OR REPLACE VIEW v1_vm_statuses AS
SELECT vm_id, vms.name, status, host_id, hosts.name AS host_name, from_ms, to_ms
FROM (SELECT entity, status, host, at_ms AS from_ms, LEAD(at_ms) OVER (PARTITION BY entity ORDER BY seq, at_ms, step) AS to_ms FROM checked_status) AS held
JOIN v1_vm_names AS vms ON entity = 'vm/' || vm_id
LEFT JOIN v1_host_names AS hosts ON host_id = host;

-- A minute has the status at its end.
CREATE VIEW checked_host_minute AS
SELECT at_ms, host, vms, vcpus, version, ms, cpu, cpu_max, cpu_user, cpu_system, load_1min, load_1min_max, memory, memory_max, swap_mib, swap_mib_max,
       CASE WHEN status = 1 AND EXISTS (SELECT 1 FROM unknown_period AS u
                                        WHERE u.entity = m.host AND u.from_ms < m.at_ms AND COALESCE(u.to_ms, m.at_ms) >= m.at_ms)
            THEN -1 ELSE status END AS status
FROM host_minute AS m;

CREATE VIEW checked_vm_minute AS
SELECT at_ms, vm, epoch, host, version, ms, cpu, cpu_max, cpu_devices, memory, memory_max,
       CASE WHEN status = 1 AND EXISTS (SELECT 1 FROM unknown_period AS u
                                        WHERE u.entity = m.vm AND u.from_ms < m.at_ms AND COALESCE(u.to_ms, m.at_ms) >= m.at_ms)
            THEN -1 ELSE status END AS status
FROM vm_minute AS m;

-- The unknown time of an hour or a day moves from its row with status 1 to a row with status -1.
CREATE VIEW checked_host_hour AS
SELECT at_ms, host, vms, vms_max, vcpus, vcpus_max, version, ms, cpu, cpu_max, cpu_user, cpu_system, load_1min, load_1min_max, memory, memory_max, swap_mib, swap_mib_max,
       CASE is_unknown WHEN 1 THEN -1 ELSE status END AS status,
       CASE WHEN is_unknown = 0 THEN status_ms - unknown_ms WHEN unknown_ms < status_ms THEN unknown_ms ELSE status_ms END AS status_ms
FROM (SELECT t.*, (SELECT CAST(COALESCE(SUM(CASE WHEN u.to_ms < t.at_ms + 3600000 THEN u.to_ms ELSE t.at_ms + 3600000 END
                                            - CASE WHEN u.from_ms > t.at_ms THEN u.from_ms ELSE t.at_ms END), 0) AS BIGINT)
                   FROM unknown_period AS u
                   WHERE t.status = 1 AND u.entity = t.host AND u.from_ms < t.at_ms + 3600000 AND (u.to_ms IS NULL OR u.to_ms > t.at_ms)) AS unknown_ms
      FROM host_hour AS t) AS logged
JOIN (SELECT 0 AS is_unknown UNION ALL SELECT 1) AS parts ON CASE is_unknown WHEN 1 THEN unknown_ms ELSE status_ms - unknown_ms END > 0;

CREATE VIEW checked_host_day AS
SELECT at_ms, host, vms, vms_max, vcpus, vcpus_max, version, ms, cpu, cpu_max, cpu_user, cpu_system, load_1min, load_1min_max, memory, memory_max, swap_mib, swap_mib_max,
       CASE is_unknown WHEN 1 THEN -1 ELSE status END AS status,
       CASE WHEN is_unknown = 0 THEN status_ms - unknown_ms WHEN unknown_ms < status_ms THEN unknown_ms ELSE status_ms END AS status_ms
FROM (SELECT t.*, (SELECT CAST(COALESCE(SUM(CASE WHEN u.to_ms < t.at_ms + 86400000 THEN u.to_ms ELSE t.at_ms + 86400000 END
                                            - CASE WHEN u.from_ms > t.at_ms THEN u.from_ms ELSE t.at_ms END), 0) AS BIGINT)
                   FROM unknown_period AS u
                   WHERE t.status = 1 AND u.entity = t.host AND u.from_ms < t.at_ms + 86400000 AND (u.to_ms IS NULL OR u.to_ms > t.at_ms)) AS unknown_ms
      FROM host_day AS t) AS logged
JOIN (SELECT 0 AS is_unknown UNION ALL SELECT 1) AS parts ON CASE is_unknown WHEN 1 THEN unknown_ms ELSE status_ms - unknown_ms END > 0;

CREATE VIEW checked_vm_hour AS
SELECT at_ms, vm, host, version, ms, cpu, cpu_max, cpu_devices, memory, memory_max,
       CASE is_unknown WHEN 1 THEN -1 ELSE status END AS status,
       CASE WHEN is_unknown = 0 THEN status_ms - unknown_ms WHEN unknown_ms < status_ms THEN unknown_ms ELSE status_ms END AS status_ms
FROM (SELECT t.*, (SELECT CAST(COALESCE(SUM(CASE WHEN u.to_ms < t.at_ms + 3600000 THEN u.to_ms ELSE t.at_ms + 3600000 END
                                            - CASE WHEN u.from_ms > t.at_ms THEN u.from_ms ELSE t.at_ms END), 0) AS BIGINT)
                   FROM unknown_period AS u
                   WHERE t.status = 1 AND u.entity = t.vm AND u.from_ms < t.at_ms + 3600000 AND (u.to_ms IS NULL OR u.to_ms > t.at_ms)) AS unknown_ms
      FROM vm_hour AS t) AS logged
JOIN (SELECT 0 AS is_unknown UNION ALL SELECT 1) AS parts ON CASE is_unknown WHEN 1 THEN unknown_ms ELSE status_ms - unknown_ms END > 0;

CREATE VIEW checked_vm_day AS
SELECT at_ms, vm, host, version, ms, cpu, cpu_max, cpu_devices, memory, memory_max,
       CASE is_unknown WHEN 1 THEN -1 ELSE status END AS status,
       CASE WHEN is_unknown = 0 THEN status_ms - unknown_ms WHEN unknown_ms < status_ms THEN unknown_ms ELSE status_ms END AS status_ms
FROM (SELECT t.*, (SELECT CAST(COALESCE(SUM(CASE WHEN u.to_ms < t.at_ms + 86400000 THEN u.to_ms ELSE t.at_ms + 86400000 END
                                            - CASE WHEN u.from_ms > t.at_ms THEN u.from_ms ELSE t.at_ms END), 0) AS BIGINT)
                   FROM unknown_period AS u
                   WHERE t.status = 1 AND u.entity = t.vm AND u.from_ms < t.at_ms + 86400000 AND (u.to_ms IS NULL OR u.to_ms > t.at_ms)) AS unknown_ms
      FROM vm_day AS t) AS logged
JOIN (SELECT 0 AS is_unknown UNION ALL SELECT 1) AS parts ON CASE is_unknown WHEN 1 THEN unknown_ms ELSE status_ms - unknown_ms END > 0;

-- SQLite only: DROP VIEW v1_host_minutes;
CREATE OR REPLACE VIEW v1_host_minutes AS
SELECT names.host_id, names.name, at_ms - 60000 AS from_ms, at_ms AS to_ms, status, vms, vcpus, ms AS measured_ms, cpu AS cpu_percent,
       cpu_max AS cpu_percent_max, load_1min, memory AS memory_percent, memory_max AS memory_percent_max, swap_mib
FROM checked_host_minute JOIN entity ON entity = host
JOIN v1_host_names AS names ON entity.name = 'host/' || host_id;

-- SQLite only: DROP VIEW v1_vm_minutes;
CREATE OR REPLACE VIEW v1_vm_minutes AS
SELECT names.vm_id, names.name, at_ms - 60000 AS from_ms, at_ms AS to_ms, status, ms AS measured_ms, cpu AS cpu_percent,
       cpu_max AS cpu_percent_max, memory AS memory_percent, memory_max AS memory_percent_max
FROM checked_vm_minute JOIN entity ON entity = vm
JOIN v1_vm_names AS names ON vm_id = SUBSTR(entity.name, 4) AND entity.name = 'vm/' || vm_id
WHERE status IS NOT NULL;

-- SQLite only: DROP VIEW v1_host_hours;
CREATE OR REPLACE VIEW v1_host_hours AS
SELECT names.host_id, names.name, at_ms AS from_ms, status, status_ms, ms AS measured_ms, cpu AS cpu_percent, cpu_max AS cpu_percent_max,
       memory AS memory_percent, memory_max AS memory_percent_max
FROM checked_host_hour JOIN entity ON entity = host JOIN v1_host_names AS names ON entity.name = 'host/' || host_id;

-- SQLite only: DROP VIEW v1_vm_hours;
CREATE OR REPLACE VIEW v1_vm_hours AS
SELECT names.vm_id, names.name, at_ms AS from_ms, status, status_ms, ms AS measured_ms, cpu AS cpu_percent, cpu_max AS cpu_percent_max,
       memory AS memory_percent, memory_max AS memory_percent_max
FROM checked_vm_hour JOIN entity ON entity = vm JOIN v1_vm_names AS names ON vm_id = SUBSTR(entity.name, 4);

-- SQLite only: DROP VIEW v1_host_days;
CREATE OR REPLACE VIEW v1_host_days AS
SELECT names.host_id, names.name, at_ms AS from_ms, status, status_ms, ms AS measured_ms, cpu AS cpu_percent, cpu_max AS cpu_percent_max,
       memory AS memory_percent, memory_max AS memory_percent_max
FROM checked_host_day JOIN entity ON entity = host JOIN v1_host_names AS names ON entity.name = 'host/' || host_id;

-- SQLite only: DROP VIEW v1_vm_days;
CREATE OR REPLACE VIEW v1_vm_days AS
SELECT names.vm_id, names.name, at_ms AS from_ms, status, status_ms, ms AS measured_ms, cpu AS cpu_percent, cpu_max AS cpu_percent_max,
       memory AS memory_percent, memory_max AS memory_percent_max
FROM checked_vm_day JOIN entity ON entity = vm JOIN v1_vm_names AS names ON vm_id = SUBSTR(entity.name, 4);
