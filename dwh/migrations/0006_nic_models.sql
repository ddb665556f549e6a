-- The model of each row of vm_nic that is not a virtio NIC.
CREATE TABLE vm_nic_model (
    vm TEXT NOT NULL,
    nic TEXT NOT NULL,
    seq BIGINT NOT NULL,
    model TEXT NOT NULL,
    PRIMARY KEY (vm, nic, seq)
);
