- hosts: localhost
  gather_facts: false
  collections: [ovirt.ovirt]
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    common: &common
      auth: "{{ ovirt_auth }}"
      poll_interval: 1
  tasks:
    - ovirt_auth:
    - ovirt_cluster:
        <<: *common
        name: staging
        data_center: Default
        description: Before production
        cpu_type: Intel Cascadelake Server Family
        compatibility_version: "4.6"
        ballooning: true
        memory_policy: server
        scheduling_policy: power_saving
    - ovirt_network:
        <<: *common
        name: App_VLAN30
        data_center: Default
        vlan_tag: 30
        vm_network: true
        description: Applications
        clusters: [{name: staging, assigned: true, required: false}]
    - ovirt_vm: {<<: *common, name: base, cluster: Default, memory: 64MiB, operating_system: rhel_9x64, type: server}
    - ovirt_disk:
        <<: *common
        name: base_Disk1
        vm_name: base
        storage_domain: one
        upload_image_path: "{{ lookup('env', 'PWD') }}/writer.raw"
        interface: virtio
        bootable: true
    - ovirt_template: {<<: *common, name: rhel9, vm: base, cluster: Default, description: Base image}
    - ovirt_vm:
        <<: *common
        name: app1
        state: running
        cluster: Default
        template: rhel9
        nics: [{name: nic1, profile_name: ovirtmgmt}]
        cloud_init: {host_name: app1.example.test, nic_name: eth0, nic_boot_protocol: dhcp}
    - ovirt_vm:
        <<: *common
        name: app2
        state: stopped
        cluster: staging
        template: rhel9
        storage_domain: two
        clone: true
        memory: 128MiB
        memory_guaranteed: 96MiB
        memory_max: 1GiB
        cpu_sockets: 2
        high_availability: true
        boot_devices: [hd, network]
        comment: Second
    - ovirt_nic: {<<: *common, vm: app2, name: nic1, network: App_VLAN30, profile: App_VLAN30, interface: virtio}
    - ovirt_disk: {<<: *common, name: data, vm_name: app2, storage_domain: one, size: 16MiB, interface: virtio_scsi}
    # Against oVirt too, the module takes a snapshot in every run.
    - ovirt_snapshot_info: {auth: "{{ ovirt_auth }}", vm: app2, description: installed}
      register: found
    - ovirt_snapshot: {<<: *common, vm_name: app2, description: installed}
      when: found.ovirt_snapshots | length == 0
    - ovirt_tag: {<<: *common, name: Apps, vms: [app1, app2]}
    - ovirt_affinity_group: {<<: *common, name: apps, cluster: Default, vm_rule: negative, vm_enforcing: true, vms: [app1]}
    - ovirt_quota: {<<: *common, name: staging, data_center: Default, clusters: [{name: staging, memory: 8, cpu: 4}], storages: [{size: 9}]}
    - ovirt_user: {<<: *common, name: bob, authz_name: internal-authz}
    - ovirt_permission: {<<: *common, user_name: bob, authz_name: internal-authz, object_name: app2, role: UserRole}
    - ovirt_vm: {<<: *common, name: retired, state: absent}
    - ovirt_auth: {state: absent, ovirt_auth: "{{ ovirt_auth }}"}
