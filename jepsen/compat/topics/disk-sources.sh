# shellcheck shell=bash
# Direct LUNs, image sources and the other storage state of feature level 13. make-site calls make_disk_sources, and check
# calls check_disk_sources.
#
# No VM has the LUN with a target, so no host logs in, and the VM with the other LUNs never starts.

: "${site:?}" "${images:?}" "${mocks:?}"

# The mock server has one image: 64 KiB of this letter.
publish_image() { # LETTER
    mkdir -p "$site/published"
    head -c 64K /dev/zero | tr '\0' "$1" >"$site/published/cloud.raw"
    (cd "$site/published" && sha256sum cloud.raw >SUMS)
}
published_checksum() { checksum "$site/published/cloud.raw"; }

make_image_source() {
    local url
    url=http://mirror:$(secret images)@127.0.0.1:8081
    publish_image x
    # The interval is so long that no refresh becomes due.
    q image-source create cloud --url "$url/cloud.raw" --checksum-url "$url/SUMS" --interval 36500d --keep 2 --storage data
    expect cloud-v1 - "$(published_checksum)"
    publish_image y
    q image-source refresh cloud
    expect cloud - "$(published_checksum)"
}

make_disk_overwritten_in_place() {
    local job
    q disk upload "$images/writer.raw" --name in-place --storage data
    job=$(rest /disks/in-place/overwrites -d '{"in_place":true}' | json 'a["seq"]')
    within 60 rest "/disks/in-place/overwrites/$job?start=$((136 * 512))&length=4096" -X PUT \
        --data-binary "$(head -c 4096 /dev/zero | tr '\0' a)"
    rest "/jobs/$job/commit" -X POST
    q job wait "$job"
    expect in-place - "$(checksum_after a)"
}

make_template_without_domain() {
    mkdir "$site/domains/retired"
    q storage create retired --shared "$site/domains/retired"
    q vm create stranded --firmware bios --memory 32MiB --size 1MiB --storage retired
    q template create stranded stranded
    q vm delete stranded
    within 60 no_jobs
    within 60 q storage maintenance retired
    within 60 q storage delete retired --force
    rm -r "${site:?}/domains/retired"
}

make_disk_sources() {
    q lun create tablespace --wwid 36001405000000001 --description 'für die Datenbank'
    q lun create remote --wwid 36001405000000002 --iscsi 192.0.2.7 --iscsi 192.0.2.8:3261 \
        --target iqn.2026-01.com.example:db --user quorate --password-file "$mocks/chap.secret"
    q lun create former --wwid 36001405000000003
    q lun delete former
    q vm create san --firmware bios --memory 32MiB --disk id=data,path=lun:36001405000000001,bus=scsi,backup=false \
        --disk id=quorum,path=lun:36001405000000004,bus=scsi,shareable,passthrough
    make_image_source
    make_disk_overwritten_in_place
    make_template_without_domain
}

lun_is_taken() {
    is_rejected "registered as tablespace" q lun create twin --wwid 36001405000000001 &&
        is_rejected san q lun delete tablespace
}

# The mock serves only a client with the password in the URL.
image_source_continues() {
    publish_image z && q image-source refresh cloud --timeout 60s && within 30 disk_matches cloud "$(published_checksum)" &&
        prints "[2, 3]" 'sorted(v["number"] for v in a["item"]["versions"])' q image-source show cloud
}

check_disk_sources() {
    is "a LUN is still registered and attached" lun_is_taken
    is "the URLs of an image source decrypt, and its versions continue" image_source_continues
    is "a template still names the domain that it has lost" is_rejected retired q vm create orphan --template stranded
}
