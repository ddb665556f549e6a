// Clusters and quotas, in Korean.

import type { clustersInEnglish } from "./clusters-en.ts";

export const clustersInKorean: typeof clustersInEnglish = {
  title: "클러스터",
  lead: "가상 머신은 소속 클러스터의 호스트에서만 실행됩니다.",
  list: "클러스터 목록",
  create: "클러스터 생성",
  noHosts: "없음. 호스트 페이지에서 이 클러스터로 이동하십시오.",
  automaticCpu: (model) => (model === null ? "자동" : `자동(${model})`),
  cpuModelHelp: "CPU 모델을 따로 지정하지 않은 가상 머신에 다음 시작 시 적용됩니다. 자동은 모든 호스트가 지원하는 최상위 모델입니다.",
  deleteWarning: "클러스터의 권한, 정책, 할당량도 삭제됩니다. 클러스터에 호스트, 가상 머신, 디스크가 없어야 합니다.",

  moveToCluster: "클러스터 이동…",
  moveHost: "호스트를 클러스터로 이동",
  moveTitle: (name) => `${name} 클러스터 이동`,
  move: "이동",
  select: "클러스터 선택",
  moveHelp: {
    vm: "가상 머신이 꺼져 있어야 합니다. 이동한 가상 머신과 디스크에는 새 클러스터의 할당량과 권한이 적용됩니다.",
    host: "호스트에서 실행 중인 가상 머신이 없어야 합니다. 먼저 유지 보수 모드로 전환하여 가상 머신을 마이그레이션하십시오.",
  },

  scheduling: "스케줄링 정책",
  schedulingOf: (name) => `${name} 클러스터의 스케줄링 정책`,
  policy: "정책",
  policies: {
    evenly_distributed: "균등 분산",
    power_saving: "절전",
    vm_evenly_distributed: "가상 머신 수 균등 분산",
    none: "없음",
    cluster_maintenance: "클러스터 유지 보수",
  },
  policyHelp: {
    evenly_distributed: "여유 용량이 가장 많은 호스트에서 가상 머신을 시작합니다.",
    power_saving: "다른 호스트를 비워 둘 수 있도록 여유 용량이 가장 적은 호스트에서 가상 머신을 시작합니다.",
    vm_evenly_distributed: "가상 머신 수가 가장 적은 호스트에서 가상 머신을 시작합니다.",
    none: "조건에 맞는 첫 번째 호스트에서 가상 머신을 시작합니다.",
    cluster_maintenance: "고가용성 가상 머신만 시작합니다.",
  },
  memoryOvercommit: "메모리 오버커밋",
  cpuOvercommit: "CPU 오버커밋",
  balance: "부하 분산",
  balanceHelp: "실행 중인 가상 머신을 정책이 선호하는 호스트로 마이그레이션합니다.",
  haReservation: "HA 예약",
  haReservationHelp: "어느 호스트 1대에 장애가 발생해도 고가용성 가상 머신을 다시 시작할 수 있도록 용량을 남겨 둡니다.",

  powerSaving: "유휴 호스트",
  powerSavingOf: (name) => `${name} 클러스터의 유휴 호스트`,
  powerOffIdleHosts: "유휴 호스트 전원 끄기",
  powerOffIdleHostsHelp: "펜스 장치로 유휴 호스트의 전원을 끄고 필요할 때 다시 켭니다. 절전 정책이 필요합니다.",
  hostsInReserve: "예비 호스트 수",

  memory: "메모리 정책",
  memoryOf: (name) => `${name} 클러스터의 메모리 정책`,
  ballooning: "메모리 벌루닝",
  ballooningHelp: "호스트의 메모리가 부족하면 각 게스트의 보장 메모리까지 메모리를 회수합니다.",
  ksm: "KSM",
  ksmHelp:
    "다음 시작 또는 마이그레이션부터 게스트의 동일한 메모리 페이지를 병합합니다. 게스트가 다른 게스트의 메모리 내용을 추측할 수 있으므로 여러 테넌트가 호스트를 공유하면 사용하지 마십시오.",

  migration: "마이그레이션 정책",
  migrationOf: (name) => `${name} 클러스터의 마이그레이션 정책`,
  migrationHelp: "자체 설정이 없는 가상 머신에 적용됩니다.",
  automaticMigration: "자동 마이그레이션",
  automaticMigrationHelp: "호스트가 유지 보수 모드로 전환될 때 등에 적용됩니다.",
  downtime: "최대 중단 시간",
  bandwidth: "대역폭 제한",
  timeout: "메모리 1 GiB당 제한 시간",

  quota: "할당량",
  quotaOf: (name) => `${name} 클러스터의 할당량`,
  listQuotas: "할당량 목록",
  quotaHelp:
    "실행 여부와 관계없이 모든 가상 머신이 합산됩니다. 스토리지는 디스크와 스냅샷의 가상 크기입니다. 스냅샷 일정은 보관할 모든 스냅샷을, 풀은 아직 생성하지 않은 가상 머신을 미리 예약합니다. ISO 이미지와 템플릿은 합산되지 않습니다.",
  resources: { vcpus: "vCPU", memory_mib: "메모리", storage_bytes: "스토리지" },
  unlimited: "무제한",
  usedWithoutLimit: (used) => `${used}(제한 없음)`,
  inUse: (used) => `사용량: ${used}`,
  limitSyntax: "단위 없이 숫자만 입력하십시오. 제한하지 않으려면 비워 두십시오.",
};
