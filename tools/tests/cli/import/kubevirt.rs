//! Manifests of KubeVirt.

use serde_json::json;

use super::{rejects, show};

const VM: &str = "apiVersion: kubevirt.io/v1
kind: VirtualMachine
metadata: {name: a, namespace: shop}
spec:
  runStrategy: Always
  template:
    spec:
      terminationGracePeriodSeconds: 180
      domain:
        cpu: {sockets: 2, cores: 2}
        memory: {guest: 2Gi}
        firmware: {uuid: 11111111-2222-4333-8444-555555555555, bootloader: {efi: {}}}
        devices:
          disks:
          - {name: scratch, disk: {bus: scsi}}
          - {name: root, bootOrder: 1, serial: S1, disk: {bus: virtio}}
          interfaces:
          - {name: default, masquerade: {}}
          - {name: lan, bridge: {}, macAddress: '02:00:00:00:00:01'}
      networks:
      - {name: default, pod: {}}
      - {name: lan, multus: {networkName: vlan30}}
      volumes:
      - {name: root, dataVolume: {name: a-root}}
      - {name: scratch, emptyDisk: {capacity: 1Mi}}
";

#[test]
fn a_virtual_machine_is_imported() {
    show("a.yaml", VM, &["--images", "/vm", "--bridge", "vlan30=br30"])
        .has(json!({
            "machine": "q-uefi-3", "secure_boot": true, "vcpus": 4, "memory_mib": 2048, "boot_order": ["root"],
            "smbios": { "uuid": "11111111-2222-4333-8444-555555555555" },
            "disks": [{ "id": "scratch", "bus": "scsi", "serial": "drive-ua-scratch" }, { "id": "root", "serial": "S1" }],
            "nics": [{ "bridge": "br30", "mac": "02:00:00:00:00:01" }],
        }))
        .reports(&["net0", "pod network"])
        .reports(&["net1", "it was on a Multus network"])
        .reports(&["terminationGracePeriodSeconds", "180"])
        .copies(&[
            "qemu-img create -f qcow2 /vm/a-scratch.qcow2 1048576",
            "virtctl vmexport download a-root --pvc=a-root --namespace=shop --format=raw --output=/vm/a-root.qcow2.source && \
             qemu-img convert -p -f raw -O qcow2 /vm/a-root.qcow2.source /vm/a-root.qcow2 && rm /vm/a-root.qcow2.source",
        ]);
}

#[test]
fn incomplete_and_ambiguous_manifests_are_rejected() {
    rejects(
        "a.yaml",
        VM.replace("runStrategy: Always", "instancetype: {name: u1.small}"),
        &[],
        "virtctl expand --vm a",
    );
    let two = format!("{VM}---\n{}", VM.replace("{name: a,", "{name: b,"));
    rejects("a.yaml", &two, &[], "2 VMs");
    assert_eq!(show("a.yaml", &two, &["--vm", "b"]).0["name"], "b");
}
