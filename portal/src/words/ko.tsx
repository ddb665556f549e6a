// 한국어. A name is followed by what it names (`web1 가상 머신을`), so that particles fit whatever the name ends in.

import type { ReactNode } from "react";
import type { Words } from "./en.tsx";
import { doingInKorean } from "./doing-ko.ts";
import { eventsInKorean } from "./events-ko.tsx";
import { messagesInKorean } from "./messages-ko.ts";
import { storageInKorean } from "./storage-ko.ts";
import { peopleInKorean } from "./people-ko.ts";
import { problemsInKorean } from "./problems-ko.ts";
import { reasonInKorean } from "./reasons-ko.ts";

const count = (value: number) => value.toLocaleString("ko");

export const ko: Words = {
  navigation: "페이지",
  overview: "개요",
  vms: "가상 머신",
  hosts: "호스트",
  events: "이벤트",
  page: "페이지",
  vm: "VM",
  host: "호스트",
  searchAll: "가상 머신, 호스트, 페이지로 이동",
  found: "검색 결과",
  live: "실시간",
  asOf: (time) => `${time} 기준`,
  holdStill: "화면 멈추기",
  goOn: "현재 상태 보기",
  opening: "사이트 정보를 읽는 중…",
  menu: "설정 및 세션",
  theme: "색상",
  themes: { system: "시스템 설정", light: "밝게", dark: "어둡게" },
  language: "언어",
  keyboard: "키보드",
  singleKeys: "한 글자 단축키",
  singleKeysMean: "/ 키로 검색",
  signedInAs: (name) => `로그인: ${name}`,
  signOut: "로그아웃",
  cannotSignOut: "명령줄의 토큰으로 연 페이지입니다",
  copy: (line) => `복사: ${line}`,
  copied: "복사됨",
  tryAgain: "다시 시도",
  noAnswer: "응답하는 호스트가 없습니다.",
  clear: "지우기",
  more: (more) => `외 ${count(more)}개`,
  nothingFound: "검색 결과가 없습니다",
  broken: "이 페이지에 오류가 있습니다",
  brokenMeans: "다른 페이지는 사용할 수 있습니다. 새로 고침으로 해결되지 않으면 명령줄에서 같은 내용을 볼 수 있습니다.",
  outdated: "이 호스트에 새 버전의 포털이 있습니다.",
  reload: "새로 고침",
  nothingLately: "최근 이벤트가 없습니다.",
  noSuchPage: "없는 페이지입니다",

  oldSince: (time) => `${time} 기준의 정보입니다.`,
  silent: (host) => `${host} 호스트가 응답하지 않아 계속 다시 연결하고 있습니다.`,
  elsewhere: "다른 호스트에서 이 페이지 열기:",
  noMajority: "지금은 아무것도 변경할 수 없습니다.",
  noMajorityMeans: "투표 호스트의 과반수가 연결되어 있지 않습니다. 실행 중인 가상 머신은 계속 실행됩니다.",

  past: {
    look: "과거 상태 보기",
    when: "시점",
    means: "모든 페이지가 그 시점의 상태로 보입니다. 따로 설정하지 않았다면 최근 30일을 볼 수 있습니다.",
    show: "보기",
    was: (time) => `${time} 시점의 사이트입니다.`,
    nothingCanBeDone: (seq) => `${seq}번 이벤트까지의 상태이며, 변경할 수 없습니다.`,
    now: "현재로 돌아가기",
    siteThen: "그 시점의 사이트",
  },

  rehearse: {
    title: "장애 예행연습",
    means: "함께 멈출 수 있는 호스트를 고르십시오. 실제로는 아무 일도 일어나지 않습니다.",
    lose: (hosts) => (hosts === 0 ? "호스트를 고르십시오" : `호스트 ${count(hosts)}대를 잃으면?`),
  },
  charts: {
    title: "사용량",
    hour: "1시간",
    day: "1일",
    month: "1개월",
    year: "1년",
    nothing: "이 기간에 측정된 값이 없습니다.",
    cpu: "프로세서",
    disks: "디스크",
    read: "읽기",
    written: "쓰기",
    network: "네트워크",
    received: "수신",
    sent: "송신",
  },

  signIn: "로그인",
  sessionEnded: "세션이 끝났습니다.",
  signInHow: "호스트에서 root로 다음 명령을 입력하고",
  signInLink: "출력된 링크를 여십시오. 링크는 5분 동안 한 번만 쓸 수 있습니다.",
  token: "또는 API 토큰 붙여넣기",
  tokenMeans: "용도가 admin인 토큰, 보기만 하려면 viewer인 토큰: `quorate token create --purpose viewer`",

  allWell: "모두 정상입니다",
  alarms: (alarms) => `확인이 필요한 항목 ${count(alarms)}개`,
  hostsUp: "가동 중인 호스트",
  vmsUp: "실행 중인 가상 머신",
  memoryTaken: "사용 중인 메모리",
  vcpusTaken: "사용 중인 vCPU",
  underWay: "진행 중",
  memoryByHost: "호스트별 메모리",
  free: (size) => `${size} 여유`,
  latest: "최근에 사람이 한 일",
  allEvents: "모든 이벤트",

  columns: { name: "이름", status: "상태", host: "호스트", address: "주소", vcpus: "vCPU", memory: "메모리", since: "시작 시각" },
  vmStatus: {
    Down: "꺼짐",
    WaitForLaunch: "시작 대기",
    PoweringUp: "켜지는 중",
    Up: "실행 중",
    Paused: "일시 정지",
    PoweringDown: "꺼지는 중",
    MigratingFrom: "이동 중",
    MigratingTo: "이동 중",
    SavingState: "절전 준비 중",
    Suspended: "절전",
    RestoringState: "절전 해제 중",
    Unknown: "알 수 없음",
  },
  hostStatus: {
    Up: "가동 중",
    Initializing: "준비 중",
    PreparingForMaintenance: "유지 보수 준비 중",
    Maintenance: "유지 보수",
    Connecting: "연결 중",
    NonOperational: "운영 불가",
    NonResponsive: "응답 없음",
  },
  usedOf: (used, all) => `${used} / ${all}`,
  units: { vcpus: () => "vCPU", vms: () => "가상 머신" },
  threads: (threads) => `${count(threads)} 스레드`,
  towards: (host, percent) => `→ ${host}, ${percent} %`,
  deleted: "삭제된 가상 머신입니다.",
  removed: "사이트에서 제거된 호스트입니다.",
  busy: "부하 높음",
  duties: "역할",
  leads: "리더",
  votes: "투표",
  spm: "SPM",
  noDomain: "장애 도메인 없음",

  searchVms: "이름, 주소, 호스트, status:paused",
  searchHelp:
    "모든 단어가 맞아야 합니다. 이름, 주소, 호스트, 게스트가 알린 내용에서 찾습니다. status:up, host:n1, name:, address: 로 한 항목에서만 찾을 수 있습니다.",
  moreVms: (shown, more) => `처음 ${shown}개입니다. ${more}개가 더 있습니다.`,
  noVms: "아직 가상 머신이 없습니다",
  firstVm:
    "가상 머신은 첫 번째 디스크로 부팅합니다. 클라우드 이미지나 다른 곳에서 쓰던 디스크를 쓸 수 있습니다. 호스트에서 root로 입력하십시오.",
  firstVmCommand: "quorate vm create web1 --disk id=root,path=/var/lib/quorate/images/web1.raw --start",
  noSuchVm: "이 이름의 가상 머신이 없습니다.",

  vmNow: (status: string, host: ReactNode, since: string | null) => (
    <>
      {since !== null && `${since}부터 `}
      {host && <>{host} 호스트에서 </>}
      {status}
    </>
  ),
  moving: (host, percent) => (
    <>
      → {host}, {percent} %
    </>
  ),
  whyHere: "이 호스트에 있는 이유",
  whyWaits: "대기하는 이유",
  notThere: "이동하려 했으나 도착하지 않았습니다. 그 이동에서는:",
  chosen: (host, considered) => `호스트 ${count(considered)}개 중 ${host} 호스트가 가장 적합했습니다.`,
  fitsNowhere: (considered) =>
    `${considered === 0 ? "클러스터에 호스트가 없습니다." : `호스트 ${count(considered)}개 중 지금 실행할 수 있는 호스트가 없습니다.`} 가능해지면 자동으로 시작합니다.`,
  ranks: "호스트 순위",
  sum: "합계",
  machine: "구성",
  boots: "부팅 방식",
  firmware: (machine) => ({ "q-uefi-1": "UEFI", "q-bios-1": "BIOS", "q-direct-1": "커널 파일" })[machine] ?? machine,
  cpuModel: "CPU 모델",
  runStrategy: "실행 방식",
  runStrategies: { Manual: "수동: 명령으로", Always: "항상 실행", Halted: "실행하지 않음" },
  highlyAvailable: "고가용성",
  yes: "예",
  no: "아니요",
  cluster: "클러스터",
  labels: "레이블",
  priority: "우선순위",
  lastExit: "마지막 종료",
  exits: {
    guest_powered_off: "게스트가 종료함",
    powered_off: "명령으로 전원을 끔",
    guest_fault: "게스트를 계속 실행할 수 없었음",
    start_failed: "시작하지 못함",
    lost: "프로세스가 사라짐",
    host_rebooted: "호스트가 재부팅됨",
    host_gone: "호스트가 없어짐",
    host_fenced: "호스트가 격리됨",
  },
  id: "ID",
  atNextStart: (value) => `다음 시작부터 ${value}`,
  pending: "설정이 변경되었습니다. 일부는 다음에 시작할 때 적용됩니다.",
  devices: "장치",
  noDevices: "디스크와 네트워크 카드가 없습니다.",
  disk: "디스크",
  nic: "네트워크 카드",
  cdrom: "CD-ROM",
  noMedium: "비어 있음",
  readOnly: "읽기 전용",
  shared: "공유",
  deviceStates: { plugging: "연결 중", not_plugged: "연결되지 않음", leaving: "게스트가 놓기를 기다리는 중", kept: "게스트가 사용 중" },
  guest: "게스트",
  guestsWord: "게스트 안의 에이전트가 알린 내용입니다.",
  hostName: "호스트 이름",
  system: "운영 체제",
  kernel: "커널",
  history: "기록",

  commands: "명령",
  does: {
    start: "시작",
    stop: "종료",
    console: "직렬 콘솔",
    screen: "화면",
    move: "다른 호스트로 이동",
    change: "변경",
    delete: "삭제 (함께 만든 디스크 포함)",
    rehearse: "이 호스트를 잃으면?",
    maintenance: "유지 보수를 위해 비우기",
    activate: "유지 보수 끝내기",
    log: "로그",
    domain: "설치 위치 지정",
  },

  oneHost: "호스트가 하나뿐입니다",
  secondHost:
    "호스트가 세 개 이상이면 하나를 잃어도 사이트가 유지됩니다. 아래 명령으로 토큰을 만들고, 다음 호스트에서 이렇게 입력하십시오: `quorate join TOKEN`",
  noSuchHost: "이 이름의 호스트가 없습니다.",
  guests: (guests) => `가상 머신 ${count(guests)}개`,
  noGuests: "실행 중인 가상 머신이 없습니다.",
  leaving: "떠나는 가상 머신",
  capacity: "용량",
  ifLost: "호스트를 잃으면",
  ifItWereLost: "호스트 상실 예행",
  ifItWereEmptied: "유지 보수 예행",
  wouldFollow: "실제로 실행하지 않았습니다. 예상 결과:",
  nothingWouldMove: "영향을 받는 가상 머신이 없습니다.",
  fate: (fate, host, why) =>
    ({ starts: `${host} 호스트에서 시작`, moves: `${host} 호스트로 이동`, waits: `대기${why && `: ${why}`}` })[fate],
  failureDomain: "장애 도메인",
  fenceDevices: "전원 차단 장치",
  watchdog: "워치독",
  seconds: (seconds) => `${seconds}초`,
  none: "없음",
  unknown: "알 수 없음",
  model: "모델",
  version: "Quorate",
  certificate: "인증서",
  until: (day) => `${day}까지`,

  searchEvents: "이벤트 검색",
  severity: { title: "심각도", problems: "경고 및 오류", warning: "경고", error: "오류" },
  whose: "누구의 이벤트",
  everybody: "전체",
  onlyPeople: "사람이 한 일",
  older: "이전 이벤트",
  allOf: (seq) => `${seq}번 자세히`,
  batch: (seq, time, address) => `${seq}번, ${time}${address === null ? "" : `, ${address}에서`}`,
  actor: (kind, host, id) => {
    switch (kind) {
      case "root":
        return <>{host}의 root</>;
      case "user":
        return id;
      case "token":
        return `토큰 ${id}`;
      case "host":
        return <>{host} 호스트</>;
      case "duty":
        return "Quorate";
      default:
        return "새 호스트";
    }
  },
  event: eventsInKorean,
  storage: storageInKorean,
  people: peopleInKorean,
  doing: doingInKorean,
  messages: messagesInKorean,
  problems: problemsInKorean,
  reason: reasonInKorean,
};
