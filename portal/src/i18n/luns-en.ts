// Direct LUNs, in English.

export const directLunsInEnglish = {
  title: "Direct LUNs",
  register: "Register LUN",
  empty: "No direct LUNs. A VM uses one as a whole disk, with the path lun:WWID.",
  wwidHelp: "As multipath -ll prints it.",
  target: "iSCSI target",
  targetHelp: "Leave it empty if the hosts already see the LUN, as with Fibre Channel.",
  attached: "Detach the LUN from its VMs first.",
  deleteWarning: "Only the registration is deleted. The data stays on the LUN.",
};
