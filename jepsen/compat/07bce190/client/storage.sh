# shellcheck shell=bash
# Domains, disks, snapshots, backups, templates, pools and jobs. Sourced by client.sh.

: "${tokens:?}" "${images:?}"

mkdir "$images/client-domain"
does 0 "storage add" q storage add client --path "$images/client-domain"
does 0 "storage change" q storage change client --warning 2 --critical 8MiB
does 0 "storage show" q storage show client -o json
says "the thresholds are changed" '(a["item"]["warning_percent"], a["item"]["critical_bytes"]) == (2, 8 << 20)'
does 0 "storage activate" q storage activate parked

does 0 "disk upload" q disk upload "$images/writer.raw" --name client-root --storage data
does 0 "vm create with a disk of a domain" q vm create client-disks --firmware bios --memory 32MiB \
    --disk id=root,path=disk:client-root
does 0 "snapshot create" q snapshot create client-disks monday
api 200 "POST of a snapshot" /v1/vms/client-disks/snapshots -d '{"name":"tuesday"}'
does 0 "job list" q job list --all -o json
does 0 "job wait" q job wait "$(field '["items"][-1]["id"]')"
does 0 "disk download" q disk download client-root "$tokens/backup.raw" --snapshot monday
does 0 "disk download --since" q disk download client-root "$tokens/backup.raw" --snapshot tuesday --since monday
does 0 "the backup equals the upload" cmp "$images/writer.raw" "$tokens/backup.raw"
api 200 "GET of changed extents" "/v1/disks/client-root/extents?snapshot=tuesday&since=monday"
says "the extents cover the disk, and none is dirty" \
    'sum(e["length"] for e in a["extents"]) == 4 << 20 and not any(e["dirty"] for e in a["extents"]) and a["etag"]'
api 206 "GET of a range" "/v1/disks/client-root/content?snapshot=tuesday" -H 'range: bytes=512000-512510'
verdict "$([ "${answer?}" = "$(printf %0511d 1000)" ] && echo yes)" "the range has the data of sector 1000" "$answer"
does 0 "vm export" q vm export client-disks "$tokens/client.ova"
does 0 "the export is a tar archive" tar -tf "$tokens/client.ova"
does 0 "snapshot preview" q snapshot preview client-disks monday
does 0 "snapshot commit" q snapshot commit client-disks
does 0 "snapshot schedule --off" q snapshot schedule adopted --off

does 0 "disk create" q disk create client-data --size 1MiB --storage data
does 0 "disk resize" q disk resize client-data +1MiB
does 0 "disk attach" q disk attach client-data client-disks --read-only
does 0 "disk show" q disk show client-data -o json
says "the disk is resized and attached" '(a["item"]["bytes"], a["item"]["vms"]) == (2 << 20, ["client-disks"])'
does 1 "disk delete of an attached disk" q disk delete client-data
does 0 "disk detach" q disk detach client-data client-disks
does 3 "disk show of an unknown disk" q disk show unknown

does 0 "template create" q template create client-disks client --snapshot monday
does 0 "pool set" q pool set client --template client --size 0
does 0 "pool delete" q pool delete client
does 0 "template delete" q template delete client
does 0 "disk delete" q disk delete client-data
