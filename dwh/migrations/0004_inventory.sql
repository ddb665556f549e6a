-- Storage domains, their disks and users, and the periods for which the hosts' samples do not confirm a status.

CREATE TABLE storage_domain (
    domain TEXT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    name TEXT NOT NULL,
    data_center BIGINT NOT NULL,
    storage_type TEXT NOT NULL,
    location TEXT NOT NULL,
    phase TEXT NOT NULL,
    removed BIGINT NOT NULL,
    PRIMARY KEY (domain, seq)
);

-- total_mib is 0 once the domain is removed.
CREATE TABLE storage_domain_space (
    domain TEXT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    total_mib BIGINT NOT NULL,
    available_mib BIGINT NOT NULL,
    PRIMARY KEY (domain, seq)
);

CREATE TABLE stored_disk (
    disk TEXT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    name TEXT NOT NULL,
    domain TEXT NOT NULL,
    content TEXT NOT NULL,
    format TEXT,
    size_mib BIGINT,
    shareable BIGINT NOT NULL,
    removed BIGINT NOT NULL,
    PRIMARY KEY (disk, seq)
);
CREATE INDEX vm_disk_path ON vm_disk (path);

CREATE TABLE site_user (
    account TEXT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    uuid TEXT NOT NULL,
    directory TEXT NOT NULL,
    full_name TEXT NOT NULL,
    external_id TEXT,
    disabled BIGINT NOT NULL,
    removed BIGINT NOT NULL,
    PRIMARY KEY (account, seq)
);

-- Tables that still have to be filled from the events that an earlier release stored.
CREATE TABLE pending_backfill (
    name TEXT NOT NULL PRIMARY KEY
);
INSERT INTO pending_backfill (name) VALUES ('inventory');

-- vm is empty where the host itself took no samples. to_ms is NULL until the guest runs on this host again.
CREATE TABLE unobserved (
    host BIGINT NOT NULL,
    vm TEXT NOT NULL,
    from_ms BIGINT NOT NULL,
    to_ms BIGINT,
    PRIMARY KEY (host, vm, from_ms)
);

CREATE TABLE last_sample (
    host BIGINT NOT NULL PRIMARY KEY,
    at_ms BIGINT NOT NULL
);

CREATE VIEW v1_storage_domains AS
SELECT domain AS domain_id, name, data_center AS data_center_id, storage_type, location, phase, removed, at_ms AS from_ms,
       LEAD(at_ms) OVER (PARTITION BY domain ORDER BY seq) AS to_ms
FROM storage_domain;

CREATE VIEW v1_storage_domain_space AS
SELECT * FROM (SELECT domain AS domain_id, total_mib, available_mib, at_ms AS from_ms,
                      LEAD(at_ms) OVER (PARTITION BY domain ORDER BY seq) AS to_ms
               FROM storage_domain_space) AS space
WHERE total_mib > 0;

-- v1_vm_disks.path is 'disk:' || disk_id where the disk is attached.
CREATE VIEW v1_disks AS
SELECT disk AS disk_id, name, domain AS domain_id, content, format, size_mib, shareable, removed, at_ms AS from_ms,
       LEAD(at_ms) OVER (PARTITION BY disk ORDER BY seq) AS to_ms
FROM stored_disk;

CREATE VIEW v1_users AS
SELECT account, directory, full_name, external_id, disabled, removed, at_ms AS from_ms,
       LEAD(at_ms) OVER (PARTITION BY account ORDER BY seq) AS to_ms
FROM site_user;
