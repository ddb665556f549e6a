//! Registered LUNs.

reasons! {
    chap_user_differs_from_domain(domain: Word) =
        "storage domain {domain} uses this target and portal with another CHAP setting; specify the same user";
    chap_user_differs_from_lun(lun: Word) =
        "LUN {lun} uses this target and portal with another CHAP setting; specify the same user, or change that LUN";
    LUN_CHAP_INCOMPLETE = "it needs a user and a password; specify both, or neither";
    LUN_ID_IN_USE = "another disk or LUN has it; specify another ID, or none";
    lun_in_use(vm: Word) = "it is attached to VM {vm}; detach it first";
    lun_registered(wwid: Word, name: Word) =
        "LUN {wwid} is registered as {name}; run `quorate lun delete {name}` first, or specify another LUN";
    lun_unregistered(wwid: Word) =
        "LUN {wwid} is attached to a VM, but not registered; register it with `quorate lun create`, or detach it";
    LUN_WWID_INVALID = "it does not have the form of a WWID; specify it as `multipath -ll` prints it";
}
