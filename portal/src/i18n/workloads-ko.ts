// Affinity groups and pools, in Korean.

import type { affinityInEnglish, poolsInEnglish } from "./workloads-en.ts";

export const affinityInKorean: typeof affinityInEnglish = {
  title: "선호도 그룹",
  none: "선호도 그룹 없음",
  lead: "선호도 그룹은 가상 머신을 같은 호스트나 서로 다른 호스트에 배치하거나, 특정 호스트를 사용하거나 피하게 합니다.",
  search: "그룹, 가상 머신, 호스트",
  create: "선호도 그룹 생성",
  deleteWarning: "규칙이 더 이상 적용되지 않습니다. 가상 머신은 현재 호스트에 그대로 남습니다.",
  satisfied: "충족",
  violated: "위반",
  violation: (host, why) => `가상 머신이 ${host} 호스트에서 실행 중입니다 (${why}).`,
  vmRule: "가상 머신 규칙",
  vmRules: {
    none: "없음",
    apart: "서로 다른 호스트(필수)",
    "prefer-apart": "서로 다른 호스트(권장)",
    together: "같은 호스트(필수)",
    "prefer-together": "같은 호스트(권장)",
  },
  hostRule: "호스트 규칙",
  hostRules: {
    none: "없음",
    apart: "그룹의 호스트 제외(필수)",
    "prefer-apart": "그룹의 호스트 제외(권장)",
    together: "그룹의 호스트에서 실행(필수)",
    "prefer-together": "그룹의 호스트에서 실행(권장)",
  },
  rulesHelp:
    "필수 규칙을 위반하는 가상 머신은 시작되지 않습니다. 권장 규칙은 가능할 때 적용됩니다. 규칙을 위반한 실행 중인 가상 머신은 마이그레이션될 수 있습니다.",
  priority: "우선순위",
  priorityHelp: "권장 규칙이 충돌하면 숫자가 큰 그룹이 우선합니다.",
};

export const poolsInKorean: typeof poolsInEnglish = {
  title: "풀",
  none: "풀 없음",
  lead: "풀은 사용자가 할당받을 수 있도록 템플릿의 씬 복제본을 일정 수만큼 준비해 둡니다.",
  create: "풀 생성",
  deleteWarning: "풀의 가상 머신은 일반 가상 머신으로 유지됩니다.",
  template: "템플릿",
  selectTemplate: "템플릿 선택",
  noTemplates: "아직 템플릿이 없습니다. 가상 머신 페이지에서 생성하십시오.",
  size: "가상 머신 수",
  sizeHelp: "수를 줄여도 가상 머신은 삭제되지 않습니다.",
  created: (count, size) => (count === size ? String(size) : `${count} (목표: ${size})`),
  countSyntax: "0 이상의 정수를 입력하십시오.",
  prestarted: "사전 시작 수",
  prestartedHelp: "실행 상태로 유지할 미할당 가상 머신의 수입니다.",
  stateless: "상태 비저장",
  statelessHelp: "가상 머신이 중지되면 변경 사항을 버리고 풀로 반환합니다.",
  free: "미할당",
  taken: "할당됨",
  take: "가상 머신 할당받기",
  takeFrom: (pool) => `${pool} 풀에서 가상 머신 할당받기`,
  takeHelp: "미할당 가상 머신 하나를 할당하고 시작합니다.",
};
