# shellcheck shell=bash
# Dry runs, past states, exports and diagnostics. Sourced by client.sh.

: "${tokens:?}" "${images:?}"

does 0 "--dry-run" q --dry-run vm change client-2 --rename client-3 -o json
says "a dry run returns its events" '"VmRenamed" in [e["kind"] for e in a["events"]]'
does 3 "a dry run changes nothing" q vm show client-3
does 0 "vm change before --at" q vm change client-2 --vcpus 2 -o json
seq=$(field '["seq"]')
does 0 "--at" q --at $((seq - 1)) vm show client-2 -o json
says "--at shows the earlier definition" 'a["item"]["spec"]["vcpus"] == 1'
does 0 "site diff" q site diff $((seq - 1)) "$seq" -o json
says "diff names the changed field" '"vcpus" in str(a)'
does 0 "--at a state of the earlier release" q --at 30 host list -o json
says "the hosts of that time are listed" '"h1" in [h["name"] for h in a["items"]]'
does 0 "events export" q events export "$tokens/site.log"
does 0 "events verify" q events verify "$tokens/site.log"
does 0 "top" q top --once
does 0 "host log" q host log h2
does 0 "host log-level" q host log-level h2 info --for 1m
does 0 "support collect" q support collect --file "$tokens/support.tar.gz"
does 0 "the support bundle is a tar archive" tar -tzf "$tokens/support.tar.gz"
does 0 "web" q web
verdict "$([[ ${answer?} == https://192.0.2.11:7443/#signin=* ]] && echo yes)" "web prints a sign-in link" "$answer"

cat >"$tokens/libvirt.xml" <<T
<domain type='kvm'>
  <name>client-import</name><memory unit='MiB'>256</memory><vcpu>2</vcpu>
  <os><type arch='x86_64' machine='q35'>hvm</type></os>
  <devices>
    <disk type='file' device='disk'>
      <driver type='raw'/><source file='$images/import.raw'/><target dev='vda' bus='virtio'/>
    </disk>
  </devices>
</domain>
T
# Release 6b0a5d2 also starts the VM. That is a bug, so nothing here depends on the status.
does 0 "import" q import "$tokens/libvirt.xml"
does 0 "vm show of the import" q vm show client-import -o json
says "the import has the size of the domain" '(a["item"]["spec"]["vcpus"], a["item"]["spec"]["memory_mib"]) == (2, 256)'
does 0 "vm change --run-strategy halted" q vm change client-import --run-strategy halted
