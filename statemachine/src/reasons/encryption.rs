//! Reasons about encrypted disks and the keys of storage domains.

reasons! {
    domain_key_differs(fingerprint: Word) =
        "its key has the fingerprint {fingerprint}, and this is another key; supply the one that was exported for this \
         domain";
    DOMAIN_KEY_INVALID = "a key has 64 hexadecimal digits; supply the output of `quorate storage export-key`";
    domain_key_missing(domain: Word) =
        "this site lacks the key of storage domain {domain}; run `quorate storage import-key {domain} --key-file FILE`";
    domain_key_single_copy(domain: Word) =
        "the encrypted disks of storage domain {domain} would be lost with the only host that has their key; save it \
         with `quorate storage export-key {domain} >FILE`, and confirm the copy with `quorate storage import-key \
         {domain} --key-file FILE`";
    domain_key_single_copy_until_upgrade(domain: Word) =
        "the encrypted disks of storage domain {domain} would be lost with the only host that has their key; upgrade \
         all hosts, or run `quorate site backup` with a repository on another machine";
}
