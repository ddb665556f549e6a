//! Powering idle hosts off and on.

reasons! {
    HOST_MUST_STAY_ON = "it is in use or needed, so power saving does not power it off";
    HOST_POWERING_OFF = "power saving is powering it off; try again when it is off";
    POWER_SAVING_NEEDS_POLICY = "idle hosts are powered off only under the power-saving policy; select that policy too";
    reserve_out_of_range(max: Word) = "a site has at most {max} hosts; specify a smaller reserve";
    WAKE_BY_OPERATOR = "an operator requested the power-on";
    WAKE_WITHOUT_POWER_SAVING = "power saving was turned off";
    WAKE_FOR_RESERVE = "its cluster has too few idle hosts in reserve";
    WAKE_FOR_WAITING_VM = "a VM fits on no running host";
    WAKE_FOR_FAILOVER = "highly available VMs need it for failover";
    WAKE_FOR_QUORUM = "a voter needs a replacement";
    WAKE_FOR_ROLE = "it is needed as history host or SPM, or for a local domain or pinned VMs";
    WAKE_FOR_UPGRADE = "it is due for an upgrade";
    WAKE_FOR_CERTIFICATE = "it must renew its certificate";
    POWER_SAVING_WITHOUT_DEVICE = "its fence devices were deleted";
    POWER_OFF_UNCONFIRMED = "the power-off was not confirmed in time";
    POWER_ON_UNCONFIRMED = "it did not respond after the power-on";
}
