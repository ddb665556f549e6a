# shellcheck shell=bash
# The passwords, user data and sysprep settings that the log has encrypted. make-site calls make_guest_secrets, and check
# calls check_guest_secrets. The oracles are the plain files in $mocks, and the media that a guest gets.

: "${site:?}" "${images:?}" "${mocks:?}"

make_guest_secrets() {
    local name
    for name in guest-password domain-password user-data; do openssl rand -hex 16 >"$mocks/$name.secret"; done
    echo AAAAA-BBBBB-CCCCC-DDDDD-EEEEE >"$mocks/product-key.secret"
    printf '#cloud-config\nruncmd: [echo %s]\n' "$(secret user-data)" >"$mocks/user-data"
    printf '{"systemd":{"units":[{"name":"%s.service"}]}}' "$(secret user-data)" >"$mocks/config.ign"

    create_vm_with_nics provisioned --user admin --password-file "$mocks/guest-password.secret" \
        --user-data "$mocks/user-data"
    create_vm_with_nics ignited --user-data "$mocks/config.ign"
    q vm create sysprepped --firmware bios --os windows --memory 32MiB --cdrom none \
        --password-file "$mocks/guest-password.secret" \
        --sysprep computer-name=DESK1 --sysprep domain=corp.example --sysprep domain-user=joiner \
        --product-key-file "$mocks/product-key.secret" --domain-password-file "$mocks/domain-password.secret"
}

has_user_data() { # VM FILE
    q vm show "$1" -o json | json 'a["item"]["spec"]["first_boot"]["user_data"].strip()' | diff - <(echo "$(<"$2")")
}
user_data_decrypts() { has_user_data provisioned "$mocks/user-data" && has_user_data ignited "$mocks/config.ign"; }

# Boots the VM, and copies a medium from its run directory to $site/medium.
copy_medium() { # VM FILE_NAME
    local id
    id=$(q vm show "$1" -o json | json 'a["item"]["id"]') && start "$1" &&
        cp "$site"/h?/run/vm/"$id"*/"$2" "$site/medium" && power_off "$1"
}

seed_has_secrets() {
    local hash
    copy_medium provisioned seed.img && grep -qaF "$(secret user-data)" "$site/medium" || return
    hash=$(grep -aoE '[$]6[$][./[:alnum:]$=]+' "$site/medium" | head -n 1)
    [ "$(openssl passwd -6 -salt "$(cut -d '$' -f 3 <<<"$hash")" "$(secret guest-password)")" = "$hash" ] ||
        { echo "the seed's hash '$hash' is not that of the password" && return 1; }
}

unattend_file_has_secrets() {
    local name
    copy_medium sysprepped unattend.iso || return
    for name in guest-password domain-password product-key; do
        grep -qaF "$(secret $name)" "$site/medium" || { echo "the unattend file lacks the $name" && return 1; }
    done
}

check_guest_secrets() {
    is "user data and an Ignition config decrypt" user_data_decrypts
    if ! has_kvm; then
        echo "skip the secrets that guests get: no /dev/kvm"
        return
    fi
    is "a guest's seed has its user data and the hash of its password" seed_has_secrets
    if has_seabios; then is "a guest's unattend file has its passwords and product key" unattend_file_has_secrets; fi
}
