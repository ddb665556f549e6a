# shellcheck shell=bash
# Checksums of disk contents. The expected value never comes from Quorate: it is computed from the uploaded file and from
# what the guest was told to write. The actual value is read twice, by `quorate disk download` and by qemu-img.

: "${site:?}" "${images:?}"

checksum() { sha256sum "$1" | cut -d ' ' -f 1; }

# The checksum of the disk of guests/disk-writer.s after it wrote these letters.
checksum_after() { # LETTERS [SIZE]
    local model=$site/model.raw index letter
    cp "$images/writer.raw" "$model"
    truncate -s "${2:-4M}" "$model"
    for ((index = 0; index < ${#1}; index++)); do
        letter=${1:index:1}
        head -c 4096 /dev/zero | tr '\0' "$letter" |
            dd of="$model" bs=512 seek=$((($(printf %d "'$letter") - 96) * 136)) conv=notrunc status=none
    done
    checksum "$model"
}

qemu_img_checksum() {
    # Exit code 63: the format, raw, has no consistency check.
    qemu-img check -q -U "$1" 2>/dev/null || [ $? = 63 ] || { echo "qemu-img check failed for $1" >&2 && return 1; }
    qemu-img convert -U -O raw "$1" "$site/converted.raw" && checksum "$site/converted.raw"
}

no_jobs() { [ "$(q job list -o json | json 'a["items"]')" = "[]" ]; }

# The checksum of every volume on every domain. A layer names its parent by a bare id, so all get links in one directory.
# The size limit leaves out the large volumes of saved memory. qemu-img cannot read encrypted volumes.
volume_checksums() {
    local links=$site/volumes volume
    rm -rf "$links" && mkdir "$links"
    find "$site/domains" "$site"/h?/data -path '*/vol/*' -type f -size -17M ! -name "${encrypted_volumes:?}" \
        -exec ln -s -t "$links" {} +
    for volume in "$links"/*; do qemu_img_checksum "$volume" || return; done
}

# SNAPSHOT is `-` for the current content.
download_matches() { # DISK SNAPSHOT CHECKSUM
    local file=$site/download.raw options=()
    [ "$2" = - ] || options=(--snapshot "$2")
    rm -f "$file"
    q disk download "$1" "$file" "${options[@]}" >/dev/null || return
    [ "$(checksum "$file")" = "$3" ] || { echo "the download of $1 ($2) has a wrong checksum" && return 1; }
}

disk_matches() { # DISK CHECKSUM
    local paths
    download_matches "$1" - "$2" && paths=$(q disk paths "$1") || return
    [ "$(qemu_img_checksum "${paths%%$'\n'*}")" = "$2" ] || { echo "qemu-img reads other data in $1" && return 1; }
}

# FILE has lines of DISK SNAPSHOT CHECKSUM. No command prints the volume of a snapshot, so any volume may match one.
contents_match() { # FILE
    local volumes disk snapshot expected code=0
    within 60 no_jobs && volumes=$(volume_checksums) && [ -s "$1" ] || return
    while read -r disk snapshot expected; do
        if [ "$snapshot" = - ]; then
            disk_matches "$disk" "$expected" || code=1
        else
            download_matches "$disk" "$snapshot" "$expected" || code=1
            grep -qx "$expected" <<<"$volumes" || { echo "qemu-img finds no volume with $disk ($snapshot)" && code=1; }
        fi
    done <"$1"
    return $code
}
