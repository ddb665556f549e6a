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
    - ovirt_mac_pool: {<<: *common, name: west, allow_duplicates: false, ranges: ["00:1a:4a:16:01:51,00:1a:4a:16:01:61"]}
    - ovirt_datacenter: {<<: *common, name: west, local: true, compatibility_version: "4.4", quota_mode: enabled}
    - ovirt_cluster:
        <<: *common
        name: production
        data_center: west
        cpu_type: Intel Conroe Family
        mac_pool: west
        host_reason: true
        ksm: false
        ksm_numa: true
        ha_reservation: true
        memory_policy: disabled
        migration_policy: suspend_workload
        migration_bandwidth: custom
        migration_bandwidth_limit: 500
        scheduling_policy: evenly_distributed
        scheduling_policy_properties: [{name: HighUtilization, value: 70}]
        fence_enabled: true
        fence_skip_if_connectivity_broken: true
        fence_skip_if_sd_active: true
        rng_sources: [hwrng]
    - ovirt_qos: {<<: *common, name: gold, data_center: west, type: network, inbound_average: 100, inbound_peak: 200, inbound_burst: 10}
    - ovirt_network:
        <<: *common
        name: frontend
        data_center: west
        mtu: 0
        label: front
        clusters: [{name: production, required: true, display: false, migration: true, gluster: false}]
    - ovirt_vnic_profile: {<<: *common, name: gold, network: frontend, data_center: west, qos: gold, network_filter: vdsm-no-mac-spoofing}
    - ovirt_host: {<<: *common, name: n1, cluster: Default, address: n1.example.test, password: unused, override_iptables: true}
    - ovirt_system_option_info: {auth: "{{ ovirt_auth }}", name: ServerCPUList, version: "4.4"}
    - ovirt_vm_os_info: {auth: "{{ ovirt_auth }}"}
