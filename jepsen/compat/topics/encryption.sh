# shellcheck shell=bash
# Encrypted disks. make-site calls make_encrypted_disks, and check calls check_encrypted_disks.
#
# Ciphertext does not compress, so the pack has only two small volumes: a snapshot and the overlay above it.

: "${site:?}" "${here:?}" "${images:?}" "${mocks:?}"
encrypted_volumes='*4c554b53babe'

has_cryptsetup() { [ -x /sbin/cryptsetup ]; }

# Detached LUKS headers came with QEMU 9.0, and direct I/O on tmpfs with Linux 6.6.
can_emulate_dm_crypt() {
    local version
    version=$(qemu-storage-daemon --version 2>/dev/null | sed -n '1s/.*version \([0-9]*\).*/\1/p')
    has_cryptsetup && [ "${version:-0}" -ge 9 ] && [ -w /dev/fuse ] && [ -w /dev/loop-control ] &&
        [ -w /sys/devices/virtual/block ] && dd if=/dev/zero of="$site/direct" bs=4K count=1 oflag=direct 2>/dev/null
}

# Also on a kernel with dm-crypt, whose devices would outlive the namespaces. Must run after start_mocks, which mounts
# /usr/local/sbin, and before the hosts start.
emulate_dm_crypt() {
    local program emulator=$here/../../tools/tests/dm_crypt/emulator.py
    mount -t tmpfs tmpfs /sys/class/block || return
    for program in cryptsetup dmsetup; do
        printf '#!/bin/sh\nexec /usr/bin/python3 -BIS "%s" %s "$@"\n' "$emulator" $program >/usr/local/sbin/$program
        chmod +x /usr/local/sbin/$program
    done
}

# The disk has the first 128 KiB of writer.raw, which include the place of the letter `a`, and then zeros.
encrypted_checksum() { # LETTERS
    checksum_after "$1" 128K >/dev/null && truncate -s 4M "$site/model.raw" && checksum "$site/model.raw"
}

make_encrypted_disks() {
    mkdir "$site/domains/safe"
    q storage create safe --shared "$site/domains/safe"
    q storage set safe --critical 16MiB
    q storage set safe --encrypt true
    head -c 128K "$images/writer.raw" >"$site/small.raw"
    q vm create encrypted --firmware bios --memory 32MiB --image "$site/small.raw" --size 4MiB --storage safe \
        --encrypted
    q storage export-key safe >"$mocks/domain-key.secret"
    q snapshot create encrypted before
    boot_writer encrypted
    write_letter encrypted a
    power_off encrypted
}

# cryptsetup fills the unused part of a header's keyslot area with noise, which would double the size of the pack.
zero_unused_keyslots() {
    local volume range
    while read -r volume; do
        range=$(/sbin/cryptsetup luksDump --disable-locks --dump-json-metadata "$volume" | json '"%d %d" % (
            max(int(slot["area"]["offset"]) + int(slot["area"]["size"]) for slot in a["keyslots"].values()),
            int(a["segments"]["0"]["offset"]))')
        fallocate --punch-hole --offset "${range% *}" --length $((${range#* } - ${range% *})) "$volume"
    done < <(find "$site/domains/safe" -path '*/vol/*' -name "$encrypted_volumes")
}

domain_key_decrypts() { q storage export-key safe | cmp - "$mocks/domain-key.secret"; }

encrypted_disk_is_read() {
    download_matches encrypted-root before "$(encrypted_checksum "")" &&
        download_matches encrypted-root - "$(encrypted_checksum a)"
}

# An overlay names its parent by a bare ID, so the decrypted copies keep their names.
cryptsetup_decrypts() {
    local copies=$site/decrypted volume top
    mkdir "$copies" && find "$site/domains/safe" -path '*/vol/*' -type f -exec cp -t "$copies" {} + || return
    for volume in "$copies"/*; do
        # The rest of a thin volume is a hole, which would only take time.
        truncate -s 4M "$volume"
        /sbin/cryptsetup reencrypt --decrypt --batch-mode --disable-locks --force-offline-reencrypt \
            --header "$volume.header" "$volume" <"$mocks/domain-key.secret" || return
    done
    top=$(q disk show encrypted-root -o json | json 'a["item"]["layers"][0]["id"]') || return
    qemu-img convert -f qcow2 -O raw "$copies/$top" "$copies/plain.raw" || return
    [ "$(checksum "$copies/plain.raw")" = "$(encrypted_checksum a)" ] || { echo "the plain text differs" && return 1; }
}

check_encrypted_disks() {
    is "the key of a domain decrypts" domain_key_decrypts
    if has_cryptsetup; then
        is "cryptsetup and qemu-img read an encrypted disk with that key" cryptsetup_decrypts
    else
        echo "skip decrypting with cryptsetup: cryptsetup is not installed"
    fi
    if can_emulate_dm_crypt; then
        is "an encrypted disk and its snapshot have their checksums" encrypted_disk_is_read
    else
        echo "skip opening encrypted disks: that needs cryptsetup, qemu-storage-daemon 9, Linux 6.6, FUSE and loop devices"
    fi
}
