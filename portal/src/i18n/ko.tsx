// The Korean catalog. A name is followed by its noun (`web1 가상 머신을`), so that particles are correct for any name
// ending.

import type { ReactNode } from "react";
import type { Catalog } from "./en.tsx";
import { actionsInKorean } from "./actions-ko.ts";
import { accessInKorean } from "./access-ko.ts";
import { adminInKorean } from "./admin-ko.ts";
import { backupsInKorean } from "./backups-ko.ts";
import { clustersInKorean } from "./clusters-ko.ts";
import { drillsInKorean } from "./drills-ko.ts";
import { domainsInKorean } from "./domains-ko.ts";
import { eventsInKorean, EXIT_REASONS } from "./events-ko.tsx";
import { messagesInKorean } from "./messages-ko.ts";
import { healthInKorean } from "./health-ko.ts";
import { reportsInKorean } from "./reports-ko.ts";
import { hostAdminInKorean } from "./host-admin-ko.ts";
import { hostNetworkInKorean } from "./host-network-ko.ts";
import { inboundInKorean } from "./inbound-ko.ts";
import { certificateInKorean, twoFactorInKorean } from "./auth-ko.ts";
import { networksInKorean } from "./networks-ko.ts";
import { siteInKorean } from "./site-ko.ts";
import { recoveryInKorean } from "./recovery-ko.ts";
import { storageInKorean } from "./storage-ko.ts";
import { tableInKorean } from "./table-ko.ts";
import { siteImportInKorean } from "./site-import-ko.ts";
import { tasksInKorean } from "./tasks-ko.ts";
import { trafficInKorean } from "./traffic-ko.ts";
import { transferInKorean } from "./transfer-ko.ts";
import { usersInKorean } from "./users-ko.ts";
import { objectsInKorean } from "./objects-ko.ts";
import { projectsInKorean } from "./projects-ko.ts";
import { hostDevicesInKorean } from "./host-devices-ko.ts";
import { imageSourcesInKorean } from "./image-sources-ko.ts";
import { directLunsInKorean } from "./luns-ko.ts";
import { inventoryInKorean } from "./inventory-ko.ts";
import { affinityInKorean, poolsInKorean } from "./workloads-ko.ts";
import { vmsInKorean } from "./vms-ko.ts";
import { problemsInKorean } from "./problems-ko.ts";
import { reasonInKorean } from "./reason-text-ko.ts";

const count = (value: number) => value.toLocaleString("ko");

export const ko: Catalog = {
  navigation: "페이지",
  overview: "개요",
  vms: "가상 머신",
  hosts: "호스트",
  events: "이벤트",
  page: "페이지",
  vm: "VM",
  host: "호스트",
  searchAll: "가상 머신, 호스트, 네트워크, 페이지로 이동",
  found: "검색 결과",
  live: "실시간",
  asOf: (time) => `${time} 기준`,
  pauseUpdates: "실시간 업데이트 일시 정지",
  resumeUpdates: "실시간 업데이트 재개",
  opening: "불러오는 중…",
  menu: "설정 및 세션",
  theme: "테마",
  themes: { system: "시스템 설정", light: "밝게", dark: "어둡게" },
  language: "언어",
  keyboard: "키보드",
  singleKeys: "단일 키 단축키",
  singleKeysMean: "/ 키로 검색",
  signedInAs: (name) => `로그인: ${name}`,
  signOut: "로그아웃",
  cannotSignOut: "CLI의 API 토큰을 사용하는 세션입니다",
  copy: (line) => `복사: ${line}`,
  copied: "복사됨",
  tryAgain: "다시 시도",
  noResponse: "응답하는 호스트가 없습니다.",
  clear: "지우기",
  more: (more) => `외 ${count(more)}개`,
  nothingFound: "검색 결과가 없습니다",
  broken: "페이지를 불러오지 못했습니다",
  brokenMeans: "다른 페이지는 사용할 수 있습니다. 페이지를 새로 고치거나 CLI에서 같은 정보를 확인하십시오.",
  outdated: "새 버전의 포털을 사용할 수 있습니다.",
  reload: "새로 고침",
  noRecentEvents: "최근 이벤트가 없습니다.",
  noSuchPage: "페이지를 찾을 수 없습니다",

  oldSince: (time) => `마지막 업데이트: ${time}.`,
  silent: (host) => `${host} 호스트가 응답하지 않습니다. 다시 연결하는 중…`,
  otherHosts: "다른 호스트에서 이 페이지 열기:",
  noQuorum: "쿼럼 없음:",
  noQuorumHelp: "투표 호스트의 과반수가 연결될 때까지 변경할 수 없습니다. 리스가 없는 가상 머신은 계속 실행됩니다.",

  past: {
    look: "과거 상태 보기",
    when: "날짜 및 시간",
    means: "모든 페이지에 해당 시점의 상태가 표시됩니다. 기록은 기본적으로 30일 동안 보관됩니다.",
    show: "보기",
    was: (time) => `${time} 기준 사이트 상태입니다.`,
    nothingCanBeDone: (seq) => `읽기 전용입니다(seq ${seq}).`,
    now: "실시간 보기로 돌아가기",
    siteThen: "이 시점의 사이트 보기",
  },

  simulate: {
    title: "호스트 장애 시뮬레이션",
    means: "동시에 장애가 발생할 수 있는 호스트를 선택하십시오. 실제로 변경되는 것은 없습니다.",
    lose: (hosts) => (hosts === 0 ? "호스트 선택" : `호스트 ${count(hosts)}대 장애 시뮬레이션`),
  },
  health: healthInKorean,
  reports: reportsInKorean,
  charts: {
    chartOf: (title) => `${title} 차트`,
    title: "사용량",
    hour: "1시간",
    day: "1일",
    month: "1개월",
    year: "1년",
    nothing: "이 기간의 데이터가 없습니다.",
    cpu: "CPU",
    disks: "디스크 I/O",
    read: "읽기",
    written: "쓰기",
    network: "네트워크",
    received: "수신",
    sent: "송신",
  },

  signIn: "로그인",
  signOutDelayed: "이 브라우저에서 로그아웃되었습니다. 이 페이지를 열어 두면 호스트가 요청을 수락하는 즉시 사이트의 세션도 종료됩니다.",
  sessionEnded: "세션이 종료되었습니다.",
  signInHow: "호스트에서 root로 다음 명령을 실행하십시오.",
  signInLink: "그런 다음 출력된 링크를 여십시오. 링크는 5분 동안 한 번만 사용할 수 있습니다.",
  token: "또는 API 토큰 붙여넣기",
  tokenMeans: "admin 토큰을 사용하십시오. 읽기 전용으로 접속하려면 viewer 토큰을 사용하십시오: `quorate token create --purpose viewer`",

  noAlerts: "알림 없음",
  alarms: (alarms) => `알림 ${count(alarms)}개`,
  hostsUp: "가동 중인 호스트",
  vmsUp: "실행 중인 가상 머신",
  memoryTaken: "할당된 메모리",
  vcpusTaken: "할당된 vCPU",
  runningTasks: "실행 중인 작업",
  memoryByHost: "호스트별 메모리",
  free: (size) => `${size} 여유`,
  latest: "최근 활동",
  allEvents: "모든 이벤트",

  columns: {
    name: "이름",
    status: "상태",
    host: "호스트",
    cluster: "클러스터",
    address: "주소",
    vcpus: "vCPU",
    memory: "메모리",
    ha: "HA",
    since: "최근 변경",
  },
  vmStatus: {
    Down: "꺼짐",
    WaitForLaunch: "시작 대기",
    PoweringUp: "전원 켜는 중",
    Up: "실행 중",
    Paused: "일시 정지",
    PoweringDown: "전원 끄는 중",
    MigratingFrom: "마이그레이션 중",
    MigratingTo: "마이그레이션 중",
    SavingState: "상태 저장 중",
    Suspended: "일시 중단됨",
    RestoringState: "상태 복원 중",
    Unknown: "알 수 없음",
  },
  hostStatus: {
    Up: "가동 중",
    Initializing: "초기화 중",
    PreparingForMaintenance: "유지 보수 준비 중",
    Maintenance: "유지 보수",
    Connecting: "연결 중",
    NonOperational: "작동 불가",
    NonResponsive: "응답 없음",
  },
  usedOf: (used, all) => `${used} / ${all}`,
  units: { vcpus: () => "vCPU", vms: () => "가상 머신" },
  threads: (threads) => `${count(threads)} 스레드`,
  towards: (host, percent) => `→ ${host}, ${percent} %`,
  deleted: "삭제된 가상 머신입니다.",
  removed: "삭제된 호스트입니다.",
  busy: "부하 높음",
  duties: "역할",
  leads: "리더",
  votes: "투표 호스트",
  spm: "SPM",
  noDomain: "장애 도메인 없음",

  searchVms: "이름, 주소, tag=prod, status=up",
  searchHelp:
    "단어는 이름, 주소, 호스트, 태그, 설명, 게스트 에이전트 정보의 일부와 비교합니다. 필드는 값 전체가 일치해야 하며 *를 와일드카드로 사용할 수 있습니다: name=web* and status=up and not tag=test",
  previousResults: "목록에는 이전 검색 결과가 표시됩니다.",
  noVms: "가상 머신이 없습니다",
  firstVm:
    "ISO 이미지, 디스크 이미지 또는 템플릿으로 가상 머신을 생성하십시오. 이미지와 디스크를 보관하는 스토리지 도메인은 스토리지 페이지에 있습니다.",
  goToImages: "이미지로 이동",
  noSuchVm: "가상 머신을 찾을 수 없습니다.",

  vmNow: (status: string, host: ReactNode, since: string | null) => (
    <>
      {since !== null && `${since}부터 `}
      {host && <>{host} 호스트에서 </>}
      {status}
    </>
  ),
  moving: (from, to, percent) => (
    <>
      {from && <>{from} 호스트에서 </>}
      {to && <>{to} 호스트로 </>}마이그레이션 중, {percent} %
    </>
  ),
  rebooting: "재부팅 중",
  whyHere: "배치",
  whyWaits: "호스트 대기 중",
  notThere: "마지막 마이그레이션이 완료되지 않았습니다. 대상 호스트 선정 결과:",
  chosen: (host, considered) => `호스트 ${count(considered)}대 중 ${host} 호스트의 순위가 가장 높았습니다.`,
  fitsNowhere: (considered) =>
    `${considered === 0 ? "클러스터에 호스트가 없습니다." : `호스트 ${count(considered)}대 중 지금 이 가상 머신을 실행할 수 있는 호스트가 없습니다.`} 실행 가능한 호스트가 생기면 자동으로 시작됩니다.`,
  migrationSource: "마이그레이션 원본 호스트",
  ranks: "호스트 순위",
  sum: "합계",
  machine: "세부 정보",
  boots: "펌웨어",
  firmware: (machine) => ({ uefi: "UEFI", bios: "BIOS", direct: "없음(커널 직접 부팅)" })[machine.split("-")[1] ?? ""] ?? machine,
  machineType: "머신 유형",
  machineUpgrade: (machine) => `${machine} (다음 시작 시 업그레이드)`,
  bootOrder: "부팅 순서",
  smbios: {
    uuid: "SMBIOS UUID",
    manufacturer: "SMBIOS 제조사",
    product: "SMBIOS 제품명",
    version: "SMBIOS 버전",
    serial: "SMBIOS 일련번호",
    sku: "SMBIOS SKU",
    family: "SMBIOS 제품군",
  },
  diskSerial: (serial) => `일련번호 ${serial}`,
  cpuModel: "CPU 모델",
  runStrategy: "실행 전략",
  runStrategies: { Manual: "수동", Always: "항상(자동 재시작)", Halted: "중지(실행 안 함)" },
  highlyAvailable: "고가용성",
  yes: "예",
  no: "아니요",
  cluster: "클러스터",
  labels: "레이블",
  priority: "우선순위",
  created: "생성 시각",
  lastStart: "마지막 시작",
  diskPaths: "디스크 경로",
  boundToHosts: (hosts: string) => `${hosts} 호스트가 접근하는 파일`,
  shutdownTimeout: "종료",
  shutdownFailsAfter: (seconds: string) => `${seconds}초가 지나면 실패`,
  lastExit: "마지막 종료",
  exits: EXIT_REASONS,
  id: "ID",
  atNextStart: (value) => `다음 시작 시 ${value}`,
  fromNextStart: "다음 시작 시 적용",
  runOnce: "한 번 실행: 가상 머신이 중지될 때까지 부팅 순서, 미디어 또는 초기화 설정이 정의와 다릅니다.",
  pending: "보류 중인 변경 사항은 다음 시작 시 적용됩니다.",
  metadata: {
    title: "메모 및 태그",
    description: "설명",
    tags: "태그",
    tagsHelp: "쉼표나 공백으로 구분합니다.",
    comment: "메모",
    deleteProtection: "삭제 방지",
    deleteProtectionHelp: "이 설정을 해제하기 전에는 가상 머신을 삭제할 수 없습니다.",
  },
  vmPage: {
    summary: "요약",
    hardware: "하드웨어",
    goToDevices: "디스크, CD, NIC로 이동",
    device: "장치",
    source: "소스",
    options: "옵션",
    mac: "MAC 주소",
    state: "내용",
    needsStoredDisk: "스냅샷에는 스토리지 도메인의 디스크가 필요합니다. 하드웨어 탭에서 추가하십시오.",
  },
  disk: "디스크",
  nic: "NIC",
  cdrom: "CD-ROM",
  noMedium: "비어 있음",
  readOnly: "읽기 전용",
  shared: "공유 가능",
  deviceStates: { plugging: "핫플러그 중", not_plugged: "연결되지 않음", leaving: "핫 언플러그 중", kept: "게스트가 해제하지 않음" },
  guest: "게스트",
  reportedByAgent: "게스트 에이전트가 보고한 정보입니다.",
  hostName: "호스트 이름",
  system: "운영 체제",
  kernel: "커널",
  history: "기록",

  commands: "CLI 명령",
  does: {
    start: "시작",
    stop: "종료",
    console: "직렬 콘솔",
    screen: "콘솔(VNC)",
    move: "마이그레이션",
    change: "편집",
    delete: "삭제(함께 생성된 디스크 포함)",
    simulate: "호스트 장애 시뮬레이션",
    maintenance: "유지 보수 모드로 전환",
    activate: "활성화",
    log: "로그 보기",
    domain: "장애 도메인 설정",
  },

  oneHost: "단일 호스트 사이트",
  secondHost:
    "호스트 장애에 대비하려면 호스트가 3대 이상 필요합니다. 아래 명령으로 토큰을 생성한 뒤 새 호스트에서 실행하십시오: `quorate join TOKEN`",
  noSuchHost: "호스트를 찾을 수 없습니다.",
  guests: (guests) => `가상 머신 ${count(guests)}개`,
  noGuests: "실행 중인 가상 머신이 없습니다.",
  leaving: "가상 머신 대피",
  capacity: "용량",
  ifLost: "펜싱",
  simulateFailure: "호스트 장애 시뮬레이션",
  simulateMaintenance: "유지 보수 시뮬레이션",
  simulationResult: "시뮬레이션 결과(실제 변경 없음):",
  nothingWouldMove: "영향을 받는 가상 머신이 없습니다.",
  fate: (fate, host, why) =>
    ({ starts: `${host} 호스트에서 시작`, moves: `${host} 호스트로 마이그레이션`, waits: `대기${why && `: ${why}`}` })[fate],
  failureDomain: "장애 도메인",
  fenceDevices: "펜스 장치",
  watchdog: "워치독",
  seconds: (seconds) => `${seconds}초`,
  none: "없음",
  unknown: "알 수 없음",
  model: "모델",
  version: "Quorate 버전",
  certificate: "인증서",
  until: (day) => `${day}까지 유효`,

  searchEvents: "이벤트 검색",
  severity: { title: "심각도", problems: "경고 및 오류", warning: "경고", error: "오류" },
  whose: "이벤트 소스",
  allSources: "전체",
  onlyUsers: "사용자 작업",
  older: "이전 이벤트 더 보기",
  allOf: (seq) => `로그 항목 ${seq} 세부 정보`,
  batch: (seq, time, address) => `seq ${seq}, ${time}${address === null ? "" : `, 요청 주소 ${address}`}`,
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
  ...vmsInKorean,
  event: eventsInKorean,
  table: tableInKorean,
  tasks: tasksInKorean,
  siteImport: siteImportInKorean,
  admin: adminInKorean,
  access: accessInKorean,
  affinity: affinityInKorean,
  pools: poolsInKorean,
  recovery: recoveryInKorean,
  backups: backupsInKorean,
  drills: drillsInKorean,
  objects: objectsInKorean,
  projects: projectsInKorean,
  hostDevices: hostDevicesInKorean,
  directLuns: directLunsInKorean,
  imageSources: imageSourcesInKorean,
  inventory: inventoryInKorean,
  transfer: transferInKorean,
  domains: domainsInKorean,
  site: siteInKorean,
  hostAdmin: hostAdminInKorean,
  clusters: clustersInKorean,
  networks: networksInKorean,
  hostNetwork: hostNetworkInKorean,
  traffic: trafficInKorean,
  inbound: inboundInKorean,
  twoFactor: twoFactorInKorean,
  siteCertificate: certificateInKorean,
  storage: storageInKorean,
  users: usersInKorean,
  actions: actionsInKorean,
  messages: messagesInKorean,
  problems: problemsInKorean,
  reason: reasonInKorean,
};
