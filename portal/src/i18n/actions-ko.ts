// Korean texts for user actions.

import type { ActionCatalog } from "./actions-en.ts";

export const actionsInKorean: ActionCatalog = {
  vm: {
    start: "시작",
    resume: "재개",
    shut_down: "종료",
    reboot: "재부팅",
    migrate: "마이그레이션",
    cancel_migration: "마이그레이션 취소",
    suspend: "일시 중단",
    pause: "일시 정지",
    reset: "재설정",
    power_off: "전원 끄기",
    delete: "삭제",
  },
  host: {
    maintenance: "유지 보수",
    call_back: "활성화 및 가상 머신 페일백",
    activate: "활성화",
    confirm_off: "호스트 전원 꺼짐 확인",
    remove: "삭제",
  },
  vmWarnings: {
    reset: "게스트를 정상 종료하지 않고 다시 시작합니다. 디스크에 기록되지 않은 데이터는 손실됩니다.",
    power_off: "게스트를 정상 종료하지 않고 전원을 끕니다. 디스크에 기록되지 않은 데이터는 손실됩니다.",
    delete: "가상 머신의 정의, 기록, 스냅샷 및 함께 생성된 디스크가 삭제됩니다. 그 밖의 디스크와 파일은 유지됩니다.",
  },
  hostWarnings: {
    confirm_off:
      "이 호스트의 가상 머신이 다른 호스트에서 다시 시작됩니다. 호스트가 아직 켜져 있으면 가상 머신이 중복 실행되어 디스크가 손상됩니다. 먼저 장비나 전원 상태를 직접 확인하십시오.",
    remove: "호스트가 사이트에서 삭제되고 인증서가 무효화됩니다. 다시 사용하려면 새 토큰으로 참여시켜야 합니다.",
  },
  actions: "작업",
  forbidden: {
    operator: "현재 역할로는 가상 머신의 시작, 종료, 마이그레이션만 할 수 있습니다.",
    viewer: "읽기 전용 역할입니다.",
    user: "관리자 역할이 필요합니다.",
  },
  cancel: "취소",
  loadingText: "불러오는 중…",
  moreFor: (name) => `${name} 작업 메뉴`,
  confirm: (what, name) => `${name} ${what}`,
  did: (what, name) => `${name} ${what}`,
  onHost: (what, name) => `${what}(${name})`,
  confirmOffOf: (name) => `${name} 호스트 전원 꺼짐 확인`,
  maintenanceOf: (name) => `${name} 호스트를 유지 보수 모드로 전환하시겠습니까?`,
  refused: (what) => `${what}: 실패`,
  dismiss: "닫기",
  choose: (name) => `${name} 선택`,
  chooseAll: "표시된 항목 모두 선택",
  chosen: (count) => `${count.toLocaleString("ko")}개 선택됨`,
  bulkDone: (what, done, all) => `${what}: ${all.toLocaleString("ko")}개 중 ${done.toLocaleString("ko")}개 접수됨`,
  expectedResult: "예상 결과:",

  console: "직렬 콘솔",
  screen: "콘솔",
  migrateTo: "호스트 지정 마이그레이션…",
  migrateTitle: (name) => `${name} 마이그레이션`,
  clusterChooses: "자동",
  rebootNow: "지금 재부팅",
  clone: {
    open: "복제…",
    title: (name) => `${name} 복제`,
    submit: "복제",
    help: "디스크는 복사되지만 메모와 태그는 복사되지 않습니다. 원본 가상 머신은 계속 실행할 수 있습니다.",
  },
  runOnce: {
    open: "한 번 실행…",
    title: (name) => `${name} 한 번 실행`,
    first: "첫 번째 부팅 장치",
    disk: (id) => `디스크 ${id}`,
    nic: (id) => `네트워크(${id})`,
    means: "이 설정은 가상 머신이 중지될 때까지 적용됩니다. 정의는 바뀌지 않습니다.",
  },

  create: "생성",
  createVm: "가상 머신 생성",
  newVm: "가상 머신 생성",
  change: "편집",
  changeOf: (name) => `${name} 편집`,
  save: "저장",
  form: { bridge: "네트워크 브리지" },

  devices: {
    add: "추가",
    addDisk: "디스크 추가",
    model: "모델",
    withoutVirtio: (name: string) => `${name}, virtio 드라이버가 없는 게스트용`,
    addNic: "NIC 추가",
    remove: "제거",
    removeOf: (id) => `${id} 제거`,
    removeMeans: "실행 중인 게스트는 먼저 NIC를 해제해야 합니다.",
    changeMedium: "CD 변경",
    isoPath: "ISO 이미지",
  },

  addHost: "호스트 추가",
  joinHow: "새 호스트에 quorate 패키지를 설치한 뒤 해당 호스트에서 root로 실행하십시오:",
  joinMeans:
    "이 토큰은 호스트 1대에만 사용할 수 있으며 3시간 후 만료됩니다. 토큰이 있으면 누구나 사이트에 참여할 수 있으므로 암호처럼 관리하십시오.",
};
