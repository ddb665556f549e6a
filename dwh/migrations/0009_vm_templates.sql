-- The template that oVirt's API shows for a VM. The newest row applies to all versions of the VM.
CREATE TABLE vm_template (
    vm TEXT NOT NULL,
    seq BIGINT NOT NULL,
    template TEXT NOT NULL,
    name TEXT NOT NULL,
    PRIMARY KEY (vm, seq)
);
INSERT INTO pending_backfill (name) VALUES ('inventory') ON CONFLICT (name) DO NOTHING;
