// The site settings page, in Korean.

import type { siteInEnglish } from "./site-en.ts";

export const siteInKorean: typeof siteInEnglish = {
  title: "사이트 설정",
  general: "일반",
  leader: "리더",
  voters: "투표 호스트",
  spmOf: (dataCenter, token) => `(데이터 센터 ${dataCenter}${token === null ? "" : `, 펜싱 토큰 ${token}`})`,
  setVoters: "투표 호스트 수 설정",
  maxVoters: "최대 투표 호스트 수",
  voterCounts: { 3: "3: 호스트 1대의 장애 허용", 5: "5: 호스트 2대의 장애 허용" },
  votersHelp: "호스트가 5대 미만이면 투표 호스트는 최대 3대이고, 3대 미만이면 1대입니다.",

  armed: "활성",
  disarmed: "비활성",
  armedHelp: "장애 호스트를 펜싱하고 고가용성 가상 머신을 다른 호스트에서 다시 시작합니다.",
  disarmedHelp: "장애 호스트의 가상 머신이 다시 시작되지 않습니다. 작업이 끝나면 펜싱을 활성화하십시오.",
  arm: "펜싱 활성화",
  disarm: "펜싱 비활성화",
  armWarning: "현재 연결할 수 없는 호스트의 전원이 꺼질 수 있으며, 해당 가상 머신은 다른 호스트에서 다시 시작됩니다.",
  disarmWarning:
    "펜싱을 다시 활성화할 때까지 장애 호스트의 가상 머신이 다시 시작되지 않고 워치독도 호스트를 재설정하지 않습니다. 작업 전에 개요에 워치독 알림이 없는지 확인하십시오.",

  upgrade: "업그레이드",
  versionOn: (version, hosts) => `${version} (호스트 ${hosts}대)`,
  noUpgrade: "진행 중인 업그레이드가 없습니다.",
  startUpgrade: "호스트 업그레이드",
  upgradeHelp:
    "호스트가 한 대씩 최신 패키지를 설치하며 리더가 마지막입니다. 가상 머신은 계속 실행됩니다. 실패하면 업그레이드가 중지됩니다.",
  allHosts: "실행 중인 모든 호스트",
  reboot: "각 호스트 재부팅",
  rebootHelp: "먼저 호스트의 가상 머신을 대피시킵니다.",
  stopUpgrade: "업그레이드 중지",
  stopUpgradeHelp: "업그레이드 중인 호스트는 끝까지 진행합니다. 대기 중인 호스트는 업그레이드하지 않습니다.",
  steps: { waits: "대기 중", under_way: "업그레이드 중", done: "완료", failed: "실패" },
  notUpgraded: "업그레이드 안 됨",

  digests: "상태 일관성",
  digestsHelp: "모든 호스트가 같은 사이트 상태를 갖고 있는지 확인합니다.",
  compare: "호스트 비교",
  verdicts: {
    equal: "모든 호스트의 상태가 같습니다.",
    incomplete: "차이는 없지만 일부 호스트가 응답하지 않거나 seq가 다릅니다. 새로 고쳐 다시 비교하십시오.",
    different: "seq가 같은 호스트의 상태가 서로 다릅니다. 지원 번들을 다운로드하고 버그로 보고하십시오.",
  },
  digestAt: (seq, level) => `seq ${seq}, 기능 수준 ${level}`,
  hashes: (state, chain) => `상태 ${state}, 로그 ${chain}`,

  bundle: "지원 번들",
  bundleHelp: "모든 호스트의 상태, 로그, 구성, 메트릭과 최근 이벤트입니다. 이름과 주소는 포함되지만 비밀 값은 포함되지 않습니다.",
  downloadBundle: "번들 다운로드",
  eventsSince: "포함할 이벤트 기간",
  bundleLacks: "다음 항목을 제외하고 번들을 다운로드했습니다.",

  webhooks: {
    title: "웹훅",
    none: "웹훅이 없습니다. 웹훅은 이벤트를 웹 서버, 이메일 또는 SNMP 트랩으로 보냅니다.",
    create: "웹훅 생성",
    urlHelp: "https://HOST/PATH, smtps://USER:PASSWORD@HOST?to=ADDRESS 또는 snmp://COMMUNITY@HOST",
    secret: "서명 비밀 키",
    secretHelp: "16~256바이트입니다. 비워 두면 새로 생성합니다.",
    generatedHelp: "수신 측은 이 비밀 키로 서명을 검증합니다. 다시 표시되지 않으므로 지금 복사하십시오.",
    replaceHelp: "저장된 URL과 비밀 키는 읽거나 유지할 수 없으므로 다시 입력하십시오.",
    cloudEvents: "CloudEvents 형식 사용",
    allEvents: "모든 이벤트",
    kinds: "이벤트 종류",
    delivered: (seq) => `다음 전달은 seq ${seq} 이후부터`,
    stuck: (since, why) => `${since}부터 전달에 실패하고 있습니다: ${why}`,
    deleteWarning: "아직 전달되지 않은 이벤트는 버려지고 URL과 비밀 키는 삭제됩니다.",
    resend: "이벤트 재전송",
    skip: "이벤트 건너뛰기",
    ranges: {
      hour: "최근 1시간",
      day: "최근 24시간",
      all: "보관 중인 모든 이벤트",
      seq: "특정 seq 이후",
      skip: "없음: 미전달 이벤트 건너뛰기",
    },
    afterSeq: "이 seq 이후부터 재개",
    resendHelp: "이 지점부터 전달을 계속합니다. 그 이전의 미전달 이벤트는 건너뜁니다.",
  },
};
