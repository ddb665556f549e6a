# shellcheck shell=bash
# Guests with firmware: the programs in ../guests, their consoles, and what a saved guest needs of the machine.

: "${site:?}" "${here:?}" "${images:?}" "${bin:?}"
firmware=$images/firmware

assemble() { # NAME ADDRESS OUTPUT
    as "$here/guests/$1.s" -o "$site/$1.o" && ld --oformat binary -Ttext="$2" "$site/$1.o" -o "$3"
}

make_guest_images() {
    # Numbered sectors: misplaced data changes the checksum, and the image still compresses well.
    assemble disk-writer 0x7c00 "$images/writer.raw"
    seq -f '%0511.0f' 4095 >>"$images/writer.raw"
    truncate -s 4M "$images/writer.raw"

    mkdir "$firmware"
    assemble flash-writer 0 "$site/flash-writer"
    truncate -s $((0x37c000 - 0x10000)) "$firmware/OVMF_CODE_4M.fd"
    cat "$site/flash-writer" >>"$firmware/OVMF_CODE_4M.fd"
    cp /usr/share/OVMF/OVMF_VARS_4M.fd "$firmware/"
}

has_seabios() { [ -e /usr/share/seabios/bios-256k.bin ]; }
has_ovmf() { [ -d /usr/share/OVMF ]; }

# Must run before the hosts start. The mount is private to the namespace.
use_stand_in_for_ovmf() {
    # The stand-ins in the packs lack the signature of a firmware volume, which every OVMF has and hostd requires.
    printf _FVH | dd of="$firmware/OVMF_CODE_4M.fd" bs=1 seek=40 conv=notrunc status=none
    mount --bind "$firmware" /usr/share/OVMF
}

# Types INPUT on the console of a VM, and waits until the console shows TEXT.
console() { # VM INPUT TEXT
    local output=$site/console-$1 reader code=0
    : >"$output"
    "$bin/quorate" vm console "$1" <<<"$2" >>"$output" 2>&1 &
    reader=$!
    within 60 grep -qaF "$3" "$output" || code=1
    kill $reader 2>/dev/null || true
    wait $reader 2>/dev/null || true
    [ $code = 0 ] || echo "the console of $1 does not show '$3': $(tail -c 150 "$output" | tr -cd '[:print:]')"
    return $code
}

start() { q vm start "$@" --wait --timeout 60s; }
has_kvm() { [ "${kvm:?}" = yes ]; }

# A pack that was made without KVM has no saved memory, and no UEFI variables that a guest wrote.
pack_had_guests() { [ -e "${pack:?}/answers/machine.txt" ]; }

# Makes the guest's write in the top volume of a stopped VM. Unlike an overwrite, that keeps the backing chain.
write_offline() { # VM LETTER
    local disk format paths code
    code=$(printf %d "'$2")
    within 60 no_jobs && disk=$(first_disk_of "$1") && paths=$(q disk paths "$disk") || return
    format=$(q disk show "$disk" -o json | json '"qcow2" if a["item"]["layers"][0]["allocation"] == "thin" else "raw"')
    qemu-io -f "$format" -c "write -q -P $code $(((code - 96) * 136 * 512)) 4096" "${paths%%$'\n'*}"
}

# Without KVM, the VM stays stopped in these three functions.
power_off() { if has_kvm; then q vm stop "$1" --power-off --wait --timeout 60s; fi; }
boot_writer() { if has_kvm; then start "$@" && console "$1" "" "ready;"; fi; }

# The guest writes the last of LETTERS, and remembers the others.
write_letter() { # VM LETTERS
    if has_kvm; then console "$1" "${2: -1}" "written:$2;"; else write_offline "$1" "${2: -1}"; fi
}

# Boots the stand-in for OVMF, which adds one mark to its variables and prints all of them.
boot_shows_marks() { # VM MARKS
    start "$1" && console "$1" "" ":$2;" && power_off "$1"
}

# Saved memory is valid only with the same CPU, KVM and firmware.
machine_fingerprint() {
    echo "CPU $(grep -m 2 -E '^(model name|flags)' /proc/cpuinfo | sha256sum)"
    echo "kernel $(uname -r)"
    echo "SeaBIOS $(cat /usr/share/seabios/{bios-256k,vgabios-stdvga}.bin | sha256sum)"
}

# Like `is`, for a command that loads saved memory: on a different machine its failure is a skip.
is_on_same_machine() { # WHAT COMMAND...
    local result different
    result=$(is "$@") && echo "$result" && return
    different=$(machine_fingerprint | grep -vxFf "${pack:?}/answers/machine.txt" | cut -d ' ' -f 1 | paste -sd ,)
    # The software KVM (PVM) has a read-only MSR whose value differs between machines with the same fingerprint.
    [[ $result != *"KVM rejected value "*" for MSR 0x4b564d13"* ]] || different=${different:-KVM (read-only MSR 0x4b564d13)}
    [ -n "$different" ] || { echo "$result" && return 1; }
    echo "skip $1: the memory was saved with a different $different"
}
