//! Reasons about storage domains on Ceph.

reasons! {
    CEPH_CLIENT_HAS_PREFIX = "write the name of the Ceph client without `client.`";
    ceph_client_unknown(domain: Word) =
        "its host has not registered its Ceph client on storage domain {domain}; see `quorate storage reservations \
         {domain}`";
    ceph_monitor_count(max: Word) = "a Ceph domain needs 1 to {max} monitors";
    CEPH_NAME_INVALID = "a name in Ceph must have 1 to 128 letters, digits, dots, underscores or inner hyphens";
    CEPH_PATH_INVALID = "a CephFS path cannot contain `:`, `@`, `=`, `,` or `//`";
    CEPH_PROTOCOLS_MIXED = "either all monitors must have port 3300, or none";
    RBD_HAS_ONE_IMAGE = "an RBD domain has one image; enlarge it with `rbd resize`, then run `quorate storage grow`";
}
