-- A limit is NULL if there is none.
CREATE TABLE project (
    project BIGINT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    name TEXT NOT NULL,
    vcpus_limit BIGINT,
    memory_mib_limit BIGINT,
    storage_bytes_limit BIGINT,
    removed BIGINT NOT NULL,
    PRIMARY KEY (project, seq)
);

-- object_id is the UUID of a VM or a disk, and the name of any other object.
CREATE TABLE project_object (
    kind TEXT NOT NULL,
    object_id TEXT NOT NULL,
    seq BIGINT NOT NULL,
    at_ms BIGINT NOT NULL,
    project BIGINT NOT NULL,
    removed BIGINT NOT NULL,
    PRIMARY KEY (kind, object_id, seq)
);

CREATE VIEW v1_projects AS
SELECT project AS project_id, name, vcpus_limit, memory_mib_limit, storage_bytes_limit, removed, at_ms AS from_ms,
       LEAD(at_ms) OVER (PARTITION BY project ORDER BY seq) AS to_ms
FROM project;

CREATE VIEW v1_project_objects AS
SELECT project AS project_id, kind, object_id, from_ms, to_ms
FROM (SELECT project, kind, object_id, removed, at_ms AS from_ms,
             LEAD(at_ms) OVER (PARTITION BY kind, object_id ORDER BY seq) AS to_ms
      FROM project_object) AS owned
WHERE removed = 0;
