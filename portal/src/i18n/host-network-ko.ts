// Host networking and network roles, in Korean.

import type { hostNetworkInEnglish } from "./host-network-en.ts";

export const hostNetworkInKorean: typeof hostNetworkInEnglish = {
  reported: "보고된 인터페이스",
  noReport: "호스트가 아직 인터페이스를 보고하지 않았습니다.",
  interface: "인터페이스",
  speed: "속도",
  memberOf: "소속",
  inUse: "다른 인터페이스가 사용 중입니다. 그 인터페이스를 먼저 제거하십시오.",
  roles: "역할",
  configuration: "관리되는 구성",
  unmanaged: "Quorate가 이 호스트의 네트워크를 관리하지 않습니다.",
  kinds: { bond: "본드", bridge: "브리지", vlan: "VLAN", nic: "NIC" },
  on: (kind, lower) => `${kind}: ${lower}`,
  gateway: (ip) => `게이트웨이 ${ip}`,
  differences: { added: "추가됨", changed: "변경됨", removed: "제거됨" },
  edited: (files) =>
    `호스트에서 Quorate의 네트워크 파일이 수정되었습니다: ${files}. 수정을 되돌리거나 “기존 설정 폐기”를 선택하고 적용하여 덮어쓰십시오.`,
  restored: "마지막 변경이 재부팅 후 작동하지 않아 호스트가 이전 구성을 복원했습니다.",
  succeeded: "마지막 변경이 적용되었습니다.",
  failed: "마지막 변경이 실패하여 호스트가 이전 구성을 사용합니다:",
  steps: {
    trial: (seconds) =>
      `호스트가 변경을 시험 적용하는 중입니다. ${seconds}초 안에 점검을 통과하지 못하면 롤백합니다. 그동안 이 페이지의 연결이 끊길 수 있습니다.`,
    awaits_confirmation: (seconds) =>
      `점검을 통과했지만 연결을 검증할 다른 호스트가 없습니다. 변경 시작 후 ${seconds}초 안에 확정하지 않으면 롤백합니다.`,
    confirmed: () => "변경이 확정되어 호스트가 저장하는 중입니다.",
    cancelled: () => "변경이 취소되어 호스트가 롤백하는 중입니다.",
  },
  confirm: "변경 확정",
  cancel: "변경 취소",
  needsMaintenance: "네트워크 변경은 유지 보수 모드에서만 적용할 수 있습니다.",

  add: "인터페이스 추가",
  saveToDraft: "초안에 저장",
  notApplied: "이 초안은 아직 적용되지 않았습니다. 페이지를 벗어나면 사라집니다.",
  revert: "초안 되돌리기",
  nameTaken: "다른 인터페이스가 사용하는 이름입니다.",
  nameSyntax: "영문자, 숫자, 마침표, 하이픈, 밑줄을 15자까지 입력하십시오.",
  lower: { bond: "멤버", bridge: "포트", vlan: "상위 인터페이스", nic: "NIC" },
  select: "선택…",
  noFreeNic: "모든 NIC가 사용 중입니다.",
  mode: "모드",
  vlanSyntax: "1부터 4094까지의 숫자를 입력하십시오.",
  addressesHelp: "접두사 길이를 포함한 주소를 쉼표로 구분하여 입력하십시오. 예: 192.0.2.11/24",
  movedFrom: (names) => `${names}의 주소가 이 인터페이스로 이동합니다.`,
  copiedHelp:
    "호스트는 주소만 보고하므로 게이트웨이와 라우팅 경로도 입력하십시오. DHCP 또는 SLAAC로 받은 주소는 지우고 해당 옵션을 선택하십시오.",
  gateways: "기본 게이트웨이",
  dns: "DNS 서버",
  ipsSyntax: "IP 주소를 쉼표로 구분하여 입력하십시오.",
  mtuSyntax: "숫자를 입력하십시오. 예: 9000",
  routes: "정적 라우팅 경로",
  routesHelp: "경로를 쉼표로 구분하여 입력하십시오. 예: 198.51.100.0/24 via 192.0.2.254",

  review: "검토 후 적용",
  apply: "적용",
  applyOf: (host) => `${host} 호스트의 네트워크를 변경하시겠습니까?`,
  requested: (host) => `${host} 호스트의 네트워크 변경 요청`,
  submitted: "변경을 요청했습니다. 상태를 기다리는 중…",
  release: "관리 해제",
  releaseOf: (host) => `${host} 호스트의 인터페이스 관리를 해제하시겠습니까?`,
  releaseWarning: "Quorate의 구성을 삭제하고 NIC를 호스트의 이전 네트워크 관리자에 반환합니다.",
  timeout: "제한 시간(초)",
  timeoutHelp: "이 시간 안에 다른 호스트, 게이트웨이, 스토리지에 연결하지 못하면 호스트가 롤백합니다.",
  timeoutSyntax: (min, max) => `${min}부터 ${max}까지의 숫자를 입력하십시오.`,
  discard: "기존 설정 폐기",
  discardHelp: "새 구성에 없는 주소, 라우팅 경로, 인터페이스, ifupdown 옵션의 삭제를 허용합니다.",
  skipChecks: "점검 생략",
  skipChecksHelp: "링크, 게이트웨이, 스토리지, 다른 서브넷의 점검을 생략합니다. 클러스터 연결은 항상 점검합니다.",

  networkRoles: "네트워크 역할",
  noRoles: "설정된 역할이 없습니다. 마이그레이션과 콘솔은 관리 네트워크를 사용합니다.",
  role: "역할",
  roleNames: { management: "관리", migration: "마이그레이션", display: "디스플레이", storage: "스토리지" },
  roleOf: (role, cluster) => `${cluster} 클러스터의 ${role} 역할`,
  setRole: "역할 설정",
  roleHelp: {
    migration: "라이브 마이그레이션이 이 서브넷에 있는 각 호스트의 주소를 사용합니다.",
    display: "호스트 사이의 콘솔 트래픽이 이 서브넷에 있는 각 호스트의 주소를 사용합니다.",
    storage: "이 서브넷에 주소가 없는 호스트는 작동 불가 상태가 됩니다.",
  },
  subnetSyntax: "서브넷 하나를 입력하십시오. 예: 192.0.2.0/24",
  hostsWithoutAddress: (hosts) => `이 서브넷에 주소가 없는 호스트: ${hosts}`,
  deleteRoleWarning: {
    migration: "라이브 마이그레이션이 관리 네트워크를 사용하게 됩니다.",
    display: "호스트 사이의 콘솔 트래픽이 관리 네트워크를 사용하게 됩니다.",
    storage: "이 서브넷에 주소가 없는 호스트도 작동할 수 있게 됩니다.",
  },
};

/** Translates the role in an event or an alarm. An unknown role stays English. */
export function networkRoleInKorean(role: string): string {
  return new Map(Object.entries(hostNetworkInKorean.roleNames)).get(role) ?? role;
}
