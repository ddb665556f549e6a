# shellcheck shell=bash
# Repositories, backups and replication. Sourced by client.sh.

: "${tokens:?}" "${images:?}"

does 0 "repository create" q repository create client --directory "${tokens%/*}/repositories/client"
printf '%s\n' "${answer?}" >"$tokens/sheet"
does 0 "repository confirm" q repository confirm client --key-file "$tokens/sheet"
does 1 "repository key after the confirmation" q repository key client
does 0 "vm create --image" q vm create client-backup --firmware bios --image "$images/writer.raw" --storage data
does 0 "backup create" q backup create client-backup --repository client
api 200 "GET of the backups" /v1/repositories/client/backups
says "the backup is listed" \
    '[(b["vm"], b["consistency"], b["size_bytes"]) for b in a["items"]] == [("client-backup", "stopped", 4 << 20)]'
backup=$(field '["items"][0]["id"]')
does 0 "backup status" q backup status -o json
says "the status has the backup" \
    "[v['last']['id'] for v in a['item']['vms'] if v['name'] == 'client-backup'] == ['$backup']"
does 0 "backup restore --overwrite" q backup restore client-backup --overwrite --backup "${backup:0:8}" --repository client
does 0 "disk download of the restored disk" q disk download client-backup-root "$tokens/restored.raw"
does 0 "the restored disk equals the upload" cmp "$images/writer.raw" "$tokens/restored.raw"
does 0 "backup schedule set" q backup schedule set client --tag unused --daily 04:00 --keep 2,7d --repository client
does 0 "backup schedule delete" q backup schedule delete client
does 0 "standby enable" q standby enable client-backup --repository client
does 0 "standby list" q standby list -o json
says "the VM is a primary" '[s["state"] for s in a["items"] if s["name"] == "client-backup"] == ["primary"]'
does 0 "simulate site-failure" q simulate site-failure
does 0 "standby disable" q standby disable client-backup
does 0 "backup delete" q backup delete "$backup" --repository client
does 0 "site backup" q site backup
