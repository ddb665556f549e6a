// The navigation groups and the texts that all administration forms share, in Korean.

import type { adminInEnglish } from "./admin-en.ts";

export const adminInKorean: typeof adminInEnglish = {
  groups: { compute: "워크로드", infrastructure: "인프라", activity: "활동", administration: "관리" },
  more: "더 보기",

  done: "완료",
  refresh: "새로 고침",
  waiting: "결과를 기다리는 중…",
  filter: "필터",
  narrowFilter: "더 찾으려면 필터를 입력하십시오",
  default: "기본값",
  nameTaken: "이미 사용 중인 이름입니다.",
  retypeSecret: "다시 입력하십시오. 저장된 비밀 값은 읽거나 유지할 수 없습니다.",
  wholeNumber: (min, max) => `${min}~${max} 범위의 정수를 입력하십시오.`,
  minutes: (minutes) => (minutes < 60 ? `${minutes}분` : `${minutes / 60}시간`),
  days: (days) => `${days}일`,

  remedies: {
    deleteDevice: "먼저 해당 장치를 삭제하십시오",
    useOptions: "“기타 옵션”에 입력하십시오",
    maintenance: "먼저 유지 보수 모드로 전환하십시오",
    stopUpgrade: "취소하려면 “업그레이드 중지”를 선택하십시오",
    stopVm: "먼저 해당 가상 머신을 종료하십시오",
    detachDisk: "먼저 해당 가상 머신의 페이지에서 분리하거나 꺼내십시오",
    leaveGroup: "먼저 “선호도 그룹” 페이지에서 그룹에서 제거하십시오",
    moveDisk: "디스크를 다시 이동하십시오",
    detachOrForce: "먼저 분리하거나, 영구적으로 손실된 경우 “강제”를 선택하십시오",
    deleteDomain: "스토리지 도메인을 삭제하십시오",
    refreshLuns: "“LUN 크기 새로 고침”을 선택하십시오",
    discover: "“대상 검색”으로 대상을 확인하십시오",
    scanListsAll: "전체 목록은 검사 결과에 있습니다",
    force: "“강제”를 선택하십시오",
    enlargePool: "관리자가 가상 머신 수를 늘릴 수 있습니다",
    correctCredentials: "올바른 값을 입력하십시오",
  },
  flags: {
    "base-dn": "사용자 기본 DN",
    "group-base-dn": "그룹 기본 DN",
    "bind-dn": "바인드 DN",
    "user-attribute": "사용자 이름 속성",
    "user-filter": "사용자 필터",
    "group-filter": "그룹 필터",
    "ca-file": "CA 인증서",
    "secret-file": "암호",
    "password-file": "암호",
    issuer: "발급자 URL",
    option: "기타 옵션",
  },
};
