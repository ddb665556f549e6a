apiVersion: kubevirt.io/v1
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
        clock: {utc: {offsetSeconds: 3600}}
        resources: {requests: &size {cpu: 1500m, memory: 1.5G}, limits: {<<: *size}}
        devices:
          tpm: {enabled: true}
          watchdog: {name: w, i6300esb: {action: reset}}
          disks:
          - {name: scratch, disk: {bus: scsi}}
          - {name: root, bootOrder: 1, serial: S1, disk: {bus: virtio}}
          - {name: data, lun: {bus: sata}, shareable: true, blockSize: {custom: {logical: 4096}}}
          - {name: iso, cdrom: {}}
          interfaces:
          - {name: default, masquerade: {}}
          - {name: lan, bridge: {}, macAddress: '02:00:00:00:00:01'}
      networks:
      - {name: default, pod: {}}
      - {name: lan, multus: {networkName: vlan30}}
      volumes:
      - {name: root, dataVolume: {name: a-root}}
      - {name: scratch, emptyDisk: {capacity: 1Mi}}
      - {name: data, hostDisk: {path: /srv/a.raw}}
      - {name: iso, persistentVolumeClaim: {claimName: iso}}
