// The overview, in Korean.

import type { healthInEnglish } from "./health-en.ts";

export const healthInKorean: typeof healthInEnglish = {
  siteWide: "이 페이지는 선택한 프로젝트만이 아니라 사이트 전체를 보여 줍니다.",
  unknown: "알 수 없음",
  checking: "확인 중…",
  statusUnknown: "현재 상태를 알 수 없음",
  unchecked: (count, first) => `${count === 1 ? `${first} 호스트` : `호스트 ${count}대`}의 알림을 알 수 없음`,
  needsAttention: (names) => `확인 필요: ${names}`,
  noData: (names) => `데이터 누락: ${names}`,

  alerts: "알림",
  critical: "심각",
  since: (time) => `${time}부터`,
  sinceOrEarlier: (time) => `${time} 또는 그 이전부터`,
  timeUnknown: "시작 시각 알 수 없음",
  reportedBy: (hosts) => `${hosts}에서 보고`,
  reportedByAll: "모든 호스트에서 보고",
  similar: (count, names) => `같은 알림 ${count}개 더${names && `: ${names}`}`,
  open: (name) => `${name} 열기`,
  pages: {
    backups: "백업",
    standbys: "대기 가상 머신",
    repositories: "저장소",
    settings: "설정",
    inbound: "인바운드 접속",
    hosts: "호스트",
    disks: "디스크",
    pools: "풀",
    networks: "네트워크",
    events: "이벤트",
  },

  withProblems: (count) => `${count}개에 문제 있음`,
  cpuLoad: "CPU 부하",
  memoryUsed: (percent) => `메모리 ${percent} 사용 중`,
  notMeasured: (count) => `호스트 ${count}대 측정 안 됨`,
  storageUsed: "스토리지 사용량",
  noDomains: "활성 도메인 없음",
  backedUp: "백업된 가상 머신",
  overdue: (count) => `${count}개 기한 초과`,
  unscheduled: (count) => `${count}개 일정 없음`,
  pending: (count) => `${count}개 첫 백업 대기 중`,
  haProtected: "고가용성 보호",
  noHaVms: "실행 중인 대상 없음",
  wouldNotRestart: (count) => `${count}개 다시 시작 불가`,
  withoutCapacity: (count) => `${count}개의 예비 용량 부족`,

  storageForecast: "스토리지 예측",
  history: "기록",
  noTrend: "추세 알 수 없음",
  notGrowing: "증가하지 않음",
  fullAfterYear: "1년 이상 여유",
  fullWithinDay: "하루 안에 가득 참",
  fullIn: (days) => `${days}일 뒤 가득 참`,

  nextSteps: "다음 단계",
  hide: "숨기기",
  done: "완료",
  steps: {
    hosts: {
      title: "호스트 추가",
      why: "세 대가 있으면 한 대의 장애를 견딥니다.",
    },
    storage: {
      title: "공유 스토리지 추가",
      why: "다른 호스트에서 다시 시작하려면 필요합니다.",
    },
    network: {
      title: "네트워크 생성",
      why: "가상 머신을 서로, 그리고 외부와 연결합니다.",
    },
    vm: {
      title: "첫 가상 머신 생성",
      why: "ISO나 클라우드 이미지로 시작하십시오.",
    },
    backups: {
      title: "백업 일정 설정",
      why: "저장소를 추가한 뒤 일정을 만드십시오.",
    },
  },
};
