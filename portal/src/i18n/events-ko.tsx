import type { EventFormatter } from "./event-text.ts";
import { networkRoleInKorean } from "./host-network-ko.ts";
import { projectsInKorean } from "./projects-ko.ts";

const GUEST_OPERATIONS: Readonly<Record<string, string>> = {
  set_password: "암호 설정",
  add_ssh_keys: "SSH 키 추가",
  remove_ssh_keys: "SSH 키 제거",
  trim: "파일 시스템 트림",
  memory_dump: "메모리 덤프",
};

const IMPORT_PHASES: Readonly<Record<string, string>> = {
  creating: "시작",
  copying: "복사를 위해 보류",
  cutting_over: "컷오버 시작",
  moved: "이전 완료",
  rolling_back: "롤백 시작",
};

const STATUSES: Record<string, string> = {
  powering_up: "전원 켜는 중",
  up: "실행 중",
  paused_lease: "리스 만료로 일시 정지됨",
  paused_io: "스토리지 I/O 오류로 일시 정지됨",
  paused_user: "일시 정지됨",
  powering_down: "전원 끄는 중",
};

/** By the uplink that marks a layer 2 overlay. */
const LAYER2_TUNNELS = new Map([
  ["vxlan:wireguard", "레이어 2 오버레이, 암호화됨"],
  ["vxlan:plain", "레이어 2 오버레이, 암호화 안 됨"],
]);

const NETWORK_STEPS: Record<string, string> = {
  trial: "시험 적용",
  awaits_confirmation: "확정 대기",
  confirmed: "확정",
  cancelled: "취소",
};

export const EXIT_REASONS: Record<string, string> = {
  guest_powered_off: "게스트에서 종료",
  powered_off: "요청에 따라 전원 끔",
  guest_fault: "게스트 비정상 종료",
  start_failed: "시작 실패",
  lost: "VMM 비정상 종료",
  host_rebooted: "호스트 재부팅",
  host_gone: "호스트를 제외하고 사이트 복구",
  host_fenced: "호스트 펜싱",
};

const OWNED_KINDS: Record<string, string> = { ...projectsInKorean.kinds, job: "작업", backup_task: "백업 작업" };

const SPACE_LEVELS: Record<string, string> = { enough: "충분", low: "부족", critical: "매우 부족" };
const JOB_KINDS: Record<string, string> = {
  create: "생성",
  upload: "업로드",
  adopt: "등록",
  copy: "복사",
  move: "이동",
  resize: "크기 변경",
  sparsify: "공간 회수",
  snapshot: "스냅샷",
  restore: "복원",
  merge: "병합",
  checkpoint_merge: "백업 체크포인트 병합",
  live_restore: "라이브 복원",
  overwrite: "덮어쓰기",
  template: "템플릿 생성",
  clone: "복제",
  cleanup: "정리",
};

export const jobKindText = (kind: string) => JOB_KINDS[kind] ?? kind;
const saveVerb = (isNew: boolean | null) => (isNew === null ? "저장" : isNew ? "생성" : "변경");
const namedNoun = (name: string, noun: string) => `${name} ${noun}`.trim();
const detailSuffix = (detail: string) => (detail === "" ? "" : `: ${detail}`);

export const eventsInKorean: Record<string, EventFormatter> = {
  SiteInitialised: ({ text }) => `${text("name")} 사이트 초기화`,
  DataCenterCreated: ({ text }) => `${text("name")} 데이터 센터 생성`,
  ClusterCreated: ({ text }) => `${text("name")} 클러스터 생성`,
  EventsTrimmed: ({ text }) => `seq ${text("upto")}까지의 이벤트 보관 기간 만료`,
  FeatureLevelActivated: ({ text }) => `기능 수준 ${text("level")} 활성화`,
  VoterCountChanged: ({ text }) => `최대 투표 호스트 수 변경: ${text("voters")}`,
  SiteRecovered: ({ host }) => <>{host} 호스트에서 사이트 복구</>,
  ClusterMigrationPolicyChanged: ({ cluster }) => `${cluster} 클러스터의 마이그레이션 정책 변경`,
  FencingSwitched: ({ text }) => (text("armed") === "true" ? "펜싱 활성화" : "펜싱 비활성화"),
  FailoverProfileChanged: ({ text }) => `페일오버 프로필 변경: ${text("profile")}`,
  TokenCreated: ({ text, nameOf }) => `${namedNoun(nameOf("token"), "토큰")} 생성 (${text("purpose")})`,
  TokenRevoked: ({ nameOf }) => `${namedNoun(nameOf("token"), "토큰")} 폐기`,
  SignedIn: ({ text }) => `포털 로그인 (${text("purpose")})`,
  UserDefined: ({ text, isNew }) => `${text("user")} 사용자 ${saveVerb(isNew)}`,
  UserRemoved: ({ text }) => `${text("user")} 사용자 삭제`,
  SiteCertificateChanged: ({ text }) => `포털 인증서 설정, 발급자: ${text("certificate.issuer")}`,
  SiteCertificateRemoved: () => "포털 인증서 삭제",
  TotpEnabled: ({ text }) => `${text("user")} 사용자의 2단계 인증 활성화`,
  TotpDisabled: ({ text }) => `${text("user")} 사용자의 2단계 인증 비활성화`,
  TotpCodeAccepted: ({ text }) => `${text("user")} 사용자의 인증 코드 확인`,
  TotpCodeRejected: ({ text }) => `${text("user")} 사용자의 인증 코드 불일치`,
  RecoveryCodeUsed: ({ text }) => `${text("user")} 사용자의 복구 코드 사용`,
  RecoveryCodesReplaced: ({ text }) => `${text("user")} 사용자의 복구 코드 교체`,
  TokenAssigned: ({ text, nameOf }) => `${text("user")} 사용자에게 ${namedNoun(nameOf("token"), "토큰")} 할당`,
  TokenCreatorRecorded: ({ text, nameOf }) => `${namedNoun(nameOf("token"), "토큰")} 생성자: ${text("user")}`,
  TokenIssuerRecorded: ({ text, nameOf }) => `${namedNoun(nameOf("token"), "토큰")} 간접 발급자: ${text("user")}`,
  DirectoryEntryChanged: ({ text }) => `${text("user")} 사용자의 디렉터리 항목 갱신: ${text("entry.name")}`,
  UserAccessRevoked: ({ text }) => `${text("user")} 사용자의 세션 및 토큰 폐기${detailSuffix(text("reason"))}`,
  RequestFailed: ({ request, text }) => (
    <>
      {request().caller}의 요청({request().action}) 실패{detailSuffix(text("reason"))}
    </>
  ),
  SignInFailed: ({ text }) => `${text("address")}에서 ${text("user") || "알 수 없는"} 사용자 로그인 실패${detailSuffix(text("reason"))}`,
  AuditRecordsDropped: ({ text, host }) => (
    <>
      {host} 호스트에서 실패한 요청 {text("count")}건이 기록되지 않음
    </>
  ),
  RoleGranted: ({ binding }) => `권한 추가: ${binding()}`,
  RoleRevoked: ({ binding }) => `권한 제거: ${binding()}`,
  DirectoryDefined: ({ text, isNew }) => `${text("name")} 디렉터리 ${saveVerb(isNew)}`,
  DirectoryFiltersChanged: ({ text }) => `${text("name")} 디렉터리의 필터 변경`,
  GroupMadeCaseSensitive: ({ text }) => `${text("group")} 그룹은 대소문자를 구분하여 비교`,
  DirectoryRemoved: ({ text }) => `${text("name")} 디렉터리 삭제`,
  TokenUsed: ({ host, nameOf }) => (
    <>
      {host} 호스트가 {namedNoun(nameOf("token"), "참여 토큰")} 사용
    </>
  ),
  HostJoined: ({ host }) => <>{host} 호스트 참여</>,
  CertificateIssued: ({ host }) => <>{host} 호스트의 인증서 발급</>,
  HostReported: ({ host }) => <>{host} 호스트의 기능 정보 갱신</>,
  HostRebooted: ({ host }) => <>{host} 호스트 재부팅</>,
  HostSuspected: ({ host }) => <>{host} 호스트 하트비트 누락</>,
  HostUnreachable: ({ host }) => <>{host} 호스트 응답 없음</>,
  HostRecovered: ({ host }) => <>{host} 호스트 응답 복구</>,
  HostMaintenanceRequested: ({ host }) => <>{host} 호스트 유지 보수 모드 전환 시작</>,
  HostActivated: ({ host }) => <>{host} 호스트 활성화</>,
  HostRemoved: ({ host }) => <>{host} 호스트 삭제</>,
  HostSpmPriorityChanged: ({ host, text }) => (
    <>
      {host} 호스트의 SPM 우선순위: {text("priority")}
    </>
  ),
  HostFailureDomainChanged: ({ host, text }) => (
    <>
      {host} 호스트의 장애 도메인: {text("domain") || "없음"}
    </>
  ),
  HostProcessorReported: ({ host }) => <>{host} 호스트의 CPU 정보 갱신</>,
  HostRenamed: ({ host, text }) => (
    <>
      {host} 호스트 이름 변경: {text("name")}
    </>
  ),
  HostAddressChanged: ({ host, text }) => (
    <>
      {host} 호스트 주소 변경: {text("address")}
    </>
  ),
  HostShutdownBegan: ({ host }) => <>{host} 호스트 종료 시작</>,
  HostFenced: ({ host }) => <>{host} 호스트 펜싱 완료</>,
  FenceDevicesChanged: ({ host }) => <>{host} 호스트의 펜스 장치 변경</>,
  FenceDeviceChecked: ({ host, text }) => (
    <>
      {text("device")} 펜스 장치가 실행 중인 {host} 호스트를 {text("power") === "on" ? "켜짐" : "꺼짐"}으로 보고함
    </>
  ),
  FenceDeviceHealthChanged: ({ host, text }) => (
    <>
      {host} 호스트의 {text("device")} 펜스 장치 {text("is_failing") === "true" ? "점검 실패" : "복구됨"}
    </>
  ),
  HostFailoverConfirmed: ({ host, text }) => (
    <>
      {host} 호스트의 페일오버 프로필 확인{Number(text("watchdog_timeout_ms")) > 0 ? "" : " (워치독 제외)"}
    </>
  ),
  HostWatchdogChanged: ({ host, text }) => (
    <>
      {host} 호스트의 워치독 {text("is_suspended") === "true" ? "일시 중지됨" : "재개됨"}
    </>
  ),
  HostServiceChanged: ({ host, text }) => (
    <>
      {host} 호스트의 hostd {text("is_stopped") === "true" ? "중지됨" : "시작됨"}
    </>
  ),
  ClusterPowerSavingChanged: ({ cluster }) => `${cluster} 클러스터의 절전 설정 변경`,
  HostPowerSavingBegan: ({ host }) => <>{host} 유휴 호스트의 절전 시작</>,
  HostWentOffline: ({ host }) => <>{host} 호스트가 절전을 위해 오프라인으로 전환됨</>,
  HostWakeRequested: ({ host }) => <>{host} 호스트의 절전 해제 요청</>,
  HostPowerSavingFailed: ({ host, text }) => (
    <>
      {host} 호스트의 절전 전원 {text("action") === "on" ? "켜기" : "끄기"} 실패
    </>
  ),
  HostPowerSavingEnded: ({ host }) => <>{host} 호스트를 절전 관리에서 제외</>,
  HostPowerOrdered: ({ host, text }) => (
    <>
      {host} 호스트 전원 {text("action") === "on" ? "켜기" : "끄기"} 요청
    </>
  ),
  HostPowerAnswered: ({ host, text }) => (
    <>
      {host} 호스트 전원 작업 {text("outcome") === "done" ? "완료" : `실패${detailSuffix(text("outcome.failed"))}`}
    </>
  ),
  HostLabelsChanged: ({ host }) => <>{host} 호스트의 레이블 변경</>,
  HostLoadReported: ({ host, text }) => (
    <>
      {host} 호스트의 CPU 부하: {text("busy") === "true" ? "높음" : "정상"}
    </>
  ),
  HostGuestsCalledBack: ({ host }) => <>{host} 호스트로 가상 머신 페일백 요청</>,
  HostUpgradeBegan: ({ host }) => <>{host} 호스트 업그레이드 시작</>,
  HostUpgradeEnded: ({ host, text }) => (
    <>
      {host} 호스트 업그레이드 {text("failure") ? `실패: ${text("failure")}` : "완료"}
    </>
  ),
  HostMachineReported: ({ host }) => <>{host} 호스트의 하드웨어 정보 갱신</>,
  HostTopologyReported: ({ host }) => <>{host} 호스트의 NUMA 토폴로지 갱신</>,
  HostCapabilitiesReported: ({ host }) => <>{host} 호스트의 지원 기능 갱신</>,
  HostDevicesReported: ({ host }) => <>{host} 호스트의 PCI 및 USB 장치 갱신</>,
  HostVfCountChanged: ({ host }) => <>{host} 호스트의 VF 수 변경</>,
  DeviceMappingDefined: ({ text, isNew }) => `${text("name")} 장치 매핑 ${saveVerb(isNew)}`,
  DeviceMappingRemoved: ({ text }) => `${text("name")} 장치 매핑 삭제`,
  VfProfileDefined: ({ text }) => `${text("network")} 네트워크의 ${text("profile")} 프로필에 VF 설정`,
  VmHostDevicesBooked: ({ vm }) => <>{vm} 가상 머신의 호스트 장치 예약 변경</>,
  LeaderChanged: ({ host }) => <>{host} 호스트가 리더로 선출됨</>,
  VmDefined: ({ vm }) => <>{vm} 가상 머신 생성</>,
  VmRenamed: ({ vm, text }) => (
    <>
      {vm} 가상 머신 이름 변경: {text("name")}
    </>
  ),
  VmSpecChanged: ({ vm }) => <>{vm} 가상 머신 변경</>,
  VmRunStrategyChanged: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 실행 전략 변경: {text("run_strategy")}
    </>
  ),
  VmDeleted: ({ vm }) => <>{vm} 가상 머신 삭제</>,
  VmDesiredChanged: ({ vm, variantName }) => (
    <>
      {vm} 가상 머신 {variantName("desired") === "Running" ? "시작" : "종료"} 요청
    </>
  ),
  VmDesiredReset: ({ vm }) => <>{vm} 가상 머신 재설정 요청</>,
  VmPlaced: ({ vm }) => <>{vm} 가상 머신의 호스트 선정</>,
  VmPinned: ({ vm, host }) => (
    <>
      {vm} 가상 머신에 {host} 호스트의 CPU 또는 NUMA 노드 예약
    </>
  ),
  VmRunOnceChanged: ({ vm }) => <>{vm} 가상 머신의 한 번 실행 설정 변경</>,
  VmRunOnceInitialized: ({ vm }) => <>{vm} 가상 머신의 초기화 설정을 이번 실행에만 적용</>,
  VmPermitChanged: ({ vm }) => <>실행 중인 {vm} 가상 머신의 해제 방식 변경</>,
  VmPermitGranted: ({ vm, host }) => (
    <>
      {vm} 가상 머신이 {host} 호스트에서 시작됨
    </>
  ),
  VmPermitReleased: ({ vm }) => <>{vm} 가상 머신이 호스트에서 해제됨</>,
  VmObservedStatus: ({ vm, text }) => (
    <>
      {vm} 가상 머신: {STATUSES[text("status")] ?? text("status")}
    </>
  ),
  VmObservedExit: ({ vm, text }) => (
    <>
      {vm} 가상 머신 꺼짐({EXIT_REASONS[text("reason")] ?? text("reason")}){detailSuffix(text("detail").replace(/\n.*/s, ""))}
    </>
  ),
  VmObservedGuest: ({ vm }) => <>{vm} 가상 머신의 게스트 에이전트 정보 갱신</>,
  VmDesiredPause: ({ vm, text }) => (
    <>
      {vm} 가상 머신 {text("paused") === "true" ? "일시 정지" : "재개"} 요청
    </>
  ),
  VmObservedDiskFault: ({ vm, variantName }) => (
    <>
      {vm} 가상 머신의 디스크 I/O 오류 {variantName("fault") ? "발생" : "복구"}
    </>
  ),
  VmDesiredDevices: ({ vm }) => <>{vm} 가상 머신의 장치 변경 요청</>,
  VmObservedDevice: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("device")} 장치 상태 변경
    </>
  ),
  VmDesiredSize: ({ vm, text, mib }) => (
    <>
      {vm} 가상 머신의 크기 변경 요청: vCPU {text("vcpus")}개, {mib("memory_mib")}
    </>
  ),
  VmDesiredMemory: ({ vm, mib }) => (
    <>
      {vm} 가상 머신의 목표 메모리 변경: {mib("mib")}
    </>
  ),
  VmSchedulingChanged: ({ vm }) => <>{vm} 가상 머신의 스케줄링 설정 변경</>,
  VmObservedUnwell: ({ vm, text }) => (
    <>
      {vm} 가상 머신 활성 프로브 실패{detailSuffix(text("detail"))}
    </>
  ),
  MigrationStarted: ({ vm, hostOf }) => (
    <>
      {vm} 가상 머신 마이그레이션 시작: {hostOf("from")} → {hostOf("to")}
    </>
  ),
  MigrationProgressed: ({ vm }) => <>{vm} 가상 머신 마이그레이션 중</>,
  MigrationCommitted: ({ vm, hostOf }) => (
    <>
      {vm} 가상 머신이 {hostOf("to")} 호스트로 마이그레이션됨
    </>
  ),
  MigrationAborted: ({ vm, hostOf, text }) => (
    <>
      {vm} 가상 머신 마이그레이션 중단({hostOf("from")} → {hostOf("to")}){detailSuffix(text("detail"))}
    </>
  ),
  SuspensionStarted: ({ vm }) => <>{vm} 가상 머신 일시 중단 시작</>,
  SuspensionCompleted: ({ vm }) => <>{vm} 가상 머신 일시 중단 완료</>,
  SuspensionAborted: ({ vm, text }) => (
    <>
      {vm} 가상 머신이 일시 중단되지 않음{detailSuffix(text("detail"))}
    </>
  ),
  SuspensionDiscarded: ({ vm }) => <>{vm} 가상 머신의 저장된 메모리 폐기</>,
  SpmGranted: ({ host }) => <>{host} 호스트에 SPM 역할 할당</>,
  SpmReleased: ({ host }) => <>{host} 호스트의 SPM 역할 해제</>,
  AffinityGroupDefined: ({ text, isNew }) => `${text("definition.name")} 선호도 그룹 ${saveVerb(isNew)}`,
  AffinityGroupRemoved: ({ nameOf }) => `${namedNoun(nameOf("affinity_group"), "선호도 그룹")} 삭제`,
  ClusterSchedulingChanged: ({ cluster }) => `${cluster} 클러스터의 스케줄링 정책 변경`,
  SiteUpgradeOrdered: ({ text }) => (text("hosts") === "[]" ? "롤링 업그레이드 중지" : "롤링 업그레이드 요청"),
  WebhookDefined: ({ text, isNew }) => `${text("name")} 웹훅 ${saveVerb(isNew)}`,
  WebhookRemoved: ({ text }) => `${text("name")} 웹훅 삭제`,
  WebhookDelivered: ({ text }) => `${text("name")} 웹훅의 전송 위치 갱신: seq ${text("upto")}`,
  NetworkDefined: ({ text, isNew }) =>
    `${text("name")} 네트워크 ${saveVerb(isNew)}: ${text("definition.subnet")}, MTU ${text("definition.mtu")}`,
  NetworkRemoved: ({ text }) => `${text("name")} 네트워크 삭제`,
  AddressAssigned: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC에 {text("network")} 네트워크 주소 {text("ip")} 할당
    </>
  ),
  AddressReleased: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC에서 {text("network")} 네트워크 주소 {text("ip")} 해제
    </>
  ),
  HostOverlayChanged: ({ host, overlay }) => {
    const { errors, noLink, unreachable } = overlay();
    return (
      <>
        {host} 호스트의 네트워크 상태 변경{errors && `; 실패한 네트워크: ${errors}`}
        {noLink && `; 링크가 없는 네트워크: ${noLink}`}
        {unreachable && `; 연결할 수 없는 호스트: ${unreachable}`}
      </>
    );
  },
  NetworkPathsReported: ({ host }) => <>{host} 호스트의 네트워크 프로브 결과 변경</>,
  HostAddressesReported: ({ host }) => <>{host} 호스트의 IPv4 주소 갱신</>,
  DhcpOptionsChanged: ({ text }) => `${text("network")} 네트워크의 DHCP 옵션 변경`,
  HostFirewallRestored: ({ host }) => <>다른 소프트웨어가 삭제한 {host} 호스트의 NAT 규칙 복원</>,
  OverlayOptionsChanged: ({ text }) => {
    const options = [
      text("options.router") ? `${text("options.router")} 라우터` : "라우터 없음",
      text("options.outbound_addresses") &&
        `아웃바운드 주소 ${text("options.outbound_addresses.first")}-${text("options.outbound_addresses.last")}`,
      text("options.outbound_ipv6") === "true" && "아웃바운드 IPv6",
    ];
    return `${text("network")} 네트워크의 옵션 변경: ${options.filter(Boolean).join(", ")}`;
  },
  ProfileOptionsChanged: ({ text }) => {
    const use = (option: string) => (text(`options.${option}`) === "true" ? "사용" : "사용 안 함");
    return `${text("network")} 네트워크의 ${text("profile")} 프로파일 변경: 주소 필터 ${use("address_filter")}, 포트 격리 ${use("isolated")}`;
  },
  FurtherAddressesChanged: ({ vm, text }) => {
    const ranges = (JSON.parse(text("ranges") || "[]") as string[]).join(", ");
    return (
      <>
        {vm} 가상 머신 {text("nic")} NIC의 추가 주소 {ranges ? `설정: ${ranges}` : "제거"}
      </>
    );
  },
  NicNetworkChanged: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC를 {text("network")} 네트워크로 이동{text("profile") && `, ${text("profile")} 프로파일`}
      {text("ip") && `, 주소 ${text("ip")}`}
    </>
  ),
  PhysicalNetworkDefined: ({ text, isNew }) => {
    const vlan = text("definition.vlan") ? `VLAN ${text("definition.vlan")}` : "태그 없음";
    const segment = LAYER2_TUNNELS.get(text("definition.uplink")) ?? vlan;
    return `${text("name")} 네트워크 ${saveVerb(isNew)}: ${segment}, MTU ${text("definition.mtu")}`;
  },
  VmLinkChanged: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC 링크 {text("is_up") === "true" ? "연결" : "끊기"}
    </>
  ),
  MacPoolChanged: ({ cluster, text }) => `${cluster} 클러스터의 MAC 풀 ${text("ranges") === "[]" ? "삭제" : "설정"}`,
  MacAssigned: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC에 MAC 주소 {text("mac")} 할당
    </>
  ),
  SecurityGroupDefined: ({ text, isNew }) => `${text("name")} 보안 그룹 ${saveVerb(isNew)}`,
  SecurityGroupRemoved: ({ text }) => `${text("name")} 보안 그룹 삭제`,
  ExtendedRulesDefined: ({ text }) => `${text("name")} 보안 그룹의 거부 규칙 또는 주소 집합 규칙 변경`,
  AddressSetDefined: ({ text, isNew }) => `${text("name")} 주소 집합 ${saveVerb(isNew)}`,
  AddressSetRemoved: ({ text }) => `${text("name")} 주소 집합 삭제`,
  NicPolicyChanged: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC 보안 그룹, 속도 제한 또는 미러링 변경
    </>
  ),
  GuestAccessRequested: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("guest_user") && `${text("guest_user")} 사용자 `}
      {GUEST_OPERATIONS[text("operation")]} 요청
    </>
  ),
  NicCaptureStarted: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC에서 패킷 캡처 시작
    </>
  ),
  HostNetworkChangeRequested: ({ host, text }) => (
    <>
      {host} 호스트의 {text("change.config.interfaces") === "{}" ? "인터페이스 관리 해제" : "네트워크 변경"} 요청
    </>
  ),
  HostNetworkChangeAdvanced: ({ host, text }) => (
    <>
      {host} 호스트의 네트워크 변경 {NETWORK_STEPS[text("step")] ?? text("step")}
    </>
  ),
  HostNetworkChangeEnded: ({ host, text }) => (
    <>
      {host} 호스트의 네트워크 변경 {text("failure") ? `실패: ${text("failure")}` : "완료"}
    </>
  ),
  HostNetworkOptionsRequested: ({ host }) => <>{host} 호스트의 본드 및 경로 옵션 요청</>,
  HostNetworkOptionsReported: ({ host, text }) => (
    <>
      {host} 호스트의 본드 및 경로 옵션 {text("options.interfaces") === "{}" ? "제거" : "보고"}
    </>
  ),
  HostNetworkReported: ({ host, text }) => (
    <>
      {host} 호스트의 네트워크 구성 보고{text("status.is_restored") === "true" && "; 재부팅 후 복원됨"}
      {text("status.edited.0") && "; 호스트에서 파일이 수정됨"}
    </>
  ),
  NetworkRoleChanged: ({ cluster, text }) =>
    `${cluster} 클러스터의 ${networkRoleInKorean(text("role"))} 네트워크 역할 ${text("subnet") ? `설정: ${text("subnet")}` : "삭제"}`,
  MigrationNetworkBypassed: ({ vm, host, text }) => (
    <>
      {vm} 가상 머신을 {host} 호스트로 마이그레이션할 때 마이그레이션 네트워크 대신 관리 네트워크 사용{detailSuffix(text("why"))}
    </>
  ),
  PortForwardCreated: ({ vm, text }) => (
    <>
      {text("protocol")}/{text("port")} 포트를 {vm} 가상 머신 {text("nic")} NIC의 {text("target_port")} 포트로 포워딩
    </>
  ),
  PortForwardRemoved: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("protocol")}/{text("port")} 포트 포워딩 삭제
    </>
  ),
  FloatingRangeChanged: ({ text }) =>
    `${text("network")} 네트워크의 플로팅 IP 범위 ${text("range") ? `설정: ${text("range.first")}-${text("range.last")}` : "삭제"}`,
  FloatingIpCreated: ({ text }) => `${text("network")} 네트워크의 플로팅 IP ${text("ip")} 할당`,
  FloatingIpAttached: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("nic")} NIC에 플로팅 IP {text("ip")} 연결
    </>
  ),
  FloatingIpDetached: ({ vm, text }) => (
    <>
      {vm} 가상 머신에서 플로팅 IP {text("ip")} 분리
    </>
  ),
  FloatingIpRemoved: ({ text }) => `${text("network")} 네트워크의 플로팅 IP ${text("ip")} 삭제`,
  ApiAddressChanged: ({ text }) => (text("address") ? `API 주소 설정: ${text("address")}` : "API 주소 삭제"),
  ApiAddressAssigned: ({ host }) => <>{host} 호스트에 API 주소 할당</>,
  ApiAddressReleased: ({ host }) => <>{host} 호스트에서 API 주소 해제</>,
  ApiAddressActivated: ({ host }) => <>{host} 호스트에서 API 주소 활성화</>,
  ApiAddressFailed: ({ host, text }) => (
    <>
      {host} 호스트에서 API 주소 활성화 실패{detailSuffix(text("why"))}
    </>
  ),
  ClusterChanged: ({ text }) => `${text("name")} 클러스터 변경`,
  ClusterRemoved: ({ text }) => `${text("name")} 클러스터 삭제`,
  ClusterMemoryPolicyChanged: ({ cluster }) => `${cluster} 클러스터의 메모리 벌루닝 또는 KSM 설정 변경`,
  ProjectDefined: ({ text, isNew }) => `${text("definition.name")} 프로젝트 ${saveVerb(isNew)}`,
  ProjectRemoved: ({ text }) => `${text("name")} 프로젝트 삭제`,
  OwnerChanged: ({ variantName, projectOf, vm }) => (
    <>
      {variantName("object") === "vm" && <>{vm} </>}
      {OWNED_KINDS[variantName("object")]}:{" "}
      {projectOf("to") ? `${projectOf("to")} 프로젝트에 추가` : `${projectOf("from")} 프로젝트에서 제거`}
    </>
  ),
  RequiredGroupChanged: ({ text }) => `${text("network")} 네트워크의 필수 보안 그룹: ${text("group") || "없음"}`,
  QuotaChanged: ({ cluster }) => `${cluster} 클러스터의 할당량 변경`,
  HostClusterChanged: ({ host, clusterOf }) => (
    <>
      {host} 호스트의 클러스터 이동: {clusterOf("from")} → {clusterOf("to")}
    </>
  ),
  VmClusterChanged: ({ vm, clusterOf }) => (
    <>
      {vm} 가상 머신의 클러스터 이동: {clusterOf("from")} → {clusterOf("to")}
    </>
  ),
  VmMetadataChanged: ({ vm }) => <>{vm} 가상 머신의 메모, 태그 또는 삭제 방지 변경</>,
  VmRebootRequested: ({ vm }) => <>{vm} 가상 머신 재부팅 요청</>,
  VmShutdownConfigured: ({ vm }) => <>{vm} 가상 머신의 종료 옵션 설정</>,
  VmShutdownTimedOut: ({ vm }) => <>{vm} 가상 머신 종료 실패: 제한 시간 안에 종료되지 않아 계속 실행 중</>,
  VmPathsRecorded: ({ vm, host }) => (
    <>
      {host} 호스트에서 {vm} 가상 머신의 디스크 파일 식별
    </>
  ),
  VmPathsRebound: ({ vm, host }) => (
    <>
      {vm} 가상 머신의 디스크 경로를 {host} 호스트의 파일에 바인딩
    </>
  ),
  ExternalEventRecorded: ({ text }) => `${text("origin")}의 외부 이벤트: ${text("message")}`,
  AnnotationsChanged: () => "주석 변경",
  DiskClusterAssigned: ({ cluster }) => `${cluster} 클러스터에 디스크 할당`,
  DataCenterChanged: ({ text }) => `${text("name")} 데이터 센터 변경`,
  DataCenterRemoved: ({ text }) => `${text("name")} 데이터 센터 삭제`,
  InstanceTypeDefined: ({ text, isNew }) => `${text("name")} 인스턴스 유형 ${saveVerb(isNew)}`,
  InstanceTypeRemoved: ({ text }) => `${text("name")} 인스턴스 유형 삭제`,
  CustomRoleDefined: ({ text, isNew }) => `${text("name")} 역할 ${saveVerb(isNew)}`,
  CustomRoleRemoved: ({ text }) => `${text("name")} 역할 삭제`,
  CustomRoleGranted: ({ binding }) => `권한 추가: ${binding()}`,
  CustomRoleRevoked: ({ binding }) => `권한 제거: ${binding()}`,
  TpmResetOrdered: ({ nameOf }) => `${namedNoun(nameOf("job"), "작업")}에서 TPM 키를 복사하지 않음`,
  JobOwnerRecorded: ({ text, nameOf }) => `${text("user")} 사용자가 ${namedNoun(nameOf("job"), "작업")} 요청`,
  DomainDefined: ({ text, isNew }) => `${text("definition.name")} 스토리지 도메인 ${saveVerb(isNew)}`,
  DomainRemoved: ({ text }) => `${text("name")} 스토리지 도메인 삭제`,
  LunDefined: ({ text, isNew }) => `${text("definition.name")} LUN ${saveVerb(isNew)}`,
  LunRemoved: ({ text }) => `${text("name")} LUN 삭제`,
  ImageSourceDefined: ({ text, isNew }) => `${text("name")} 이미지 소스 ${saveVerb(isNew)}`,
  ImageSourceRemoved: ({ text }) => `${text("name")} 이미지 소스 삭제`,
  ImageRefreshRequested: ({ text }) => `${text("name")} 이미지 갱신 요청`,
  ImageRefreshStarted: ({ text }) => `${text("name")} 이미지 갱신 시작`,
  ImageRefreshEnded: ({ text }) =>
    `${text("name")} 이미지 갱신 ${text("failure") ? "실패" : text("version") ? `완료(버전 ${text("version")})` : "완료(변경 없음)"}${detailSuffix(text("failure"))}`,
  ImageVersionDefined: ({ text }) => `${text("version.source")} 이미지의 버전 ${text("version.number")} 등록`,
  DomainObserved: ({ host, text }) => (
    <>
      {host} 호스트에서 {text("name")} 스토리지 도메인 접근 {text("trouble") ? "불가" : "가능"}
      {detailSuffix(text("trouble"))}
    </>
  ),
  DomainSpaceReported: ({ text }) => `${text("name")} 스토리지 도메인의 여유 공간 ${SPACE_LEVELS[text("level")] ?? text("level")}`,
  DomainKeeperChanged: ({ host }) => <>{host} 호스트가 스토리지 도메인의 메타데이터 소유자로 지정됨</>,
  DomainReservationsChanged: ({ text }) =>
    `${text("name")} 스토리지 도메인의 예약 ${text("is_enabled") === "true" ? "사용" : "사용 안 함"}`,
  HostRegistrationGranted: ({ host, text }) => (
    <>
      {host} 호스트의 {text("name")} 스토리지 도메인 등록 변경 허가
    </>
  ),
  HostRegistrationReported: ({ host, text }) => (
    <>
      {host} 호스트의 {text("name")} 스토리지 도메인 등록 {text("status.failed.why") ? `실패: ${text("status.failed.why")}` : "상태 보고"}
    </>
  ),
  HostEvicted: ({ host, text }) => (
    <>
      {host} 호스트를 {text("name")} 스토리지 도메인에서 축출
    </>
  ),
  StaleWriteRefused: ({ host }) => <>{host} 호스트의 만료된 쓰기 거부</>,
  DiskDefined: ({ text, isNew }) => `${text("definition.name")} 디스크 ${saveVerb(isNew)}`,
  DiskSettingsChanged: ({ text }) => `${text("name")} 디스크 설정 변경`,
  DiskRemoved: ({ text }) => `${text("name")} 디스크 삭제`,
  DiskOverwriteBegan: ({ nameOf }) => `${namedNoun(nameOf("disk"), "디스크")} 직접 덮어쓰기 시작`,
  DomainEncryptionChanged: ({ text }) =>
    `${text("name")} 스토리지 도메인의 새 디스크 암호화 ${text("by_default") === "true" ? "사용" : "사용 안 함"}`,
  DomainKeyDefined: ({ text }) => `${text("name")} 스토리지 도메인의 키 기록`,
  DomainKeyConfirmed: ({ text }) => `${text("name")} 스토리지 도메인의 키 사본 확인`,
  HostSealingKeysStored: ({ nameOf }) => `${namedNoun(nameOf("host"), "호스트")}에 봉인 키 사본 저장`,
  DiskEncryptionOrdered: ({ nameOf }) => `${namedNoun(nameOf("disk"), "디스크")} 암호화 요청`,
  DiskRecreated: ({ nameOf }) => `백업에서 ${namedNoun(nameOf("disk"), "디스크")} 다시 생성`,
  VolumeDefined: ({ nameOf }) => `${namedNoun(nameOf("disk"), "디스크")}의 볼륨 저장`,
  VolumeRemoved: () => "볼륨 삭제",
  SnapshotDefined: ({ vm, text, isNew }) => (
    <>
      {vm} 가상 머신의 {text("definition.name")} 스냅샷 {saveVerb(isNew)}
    </>
  ),
  SnapshotRemoved: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("name")} 스냅샷 삭제
    </>
  ),
  VmGenerationChanged: ({ vm }) => <>{vm} 가상 머신에 새 세대 ID 할당</>,
  SnapshotRestored: ({ vm, text }) => (
    <>
      {vm} 가상 머신을 {text("name")} 스냅샷으로 복원
    </>
  ),
  SnapshotScheduleChanged: ({ vm }) => <>{vm} 가상 머신의 스냅샷 일정 변경</>,
  TemplateDefined: ({ text, isNew }) => `${text("definition.name")}@${text("definition.version")} 템플릿 ${saveVerb(isNew)}`,
  TemplateDomainLost: ({ text }) => `${text("domain_name")} 스토리지 도메인 삭제로 ${text("name")} 템플릿의 디스크 누락`,
  TemplateRemoved: ({ text }) => `${text("name")} 템플릿 삭제`,
  PoolDefined: ({ text, isNew }) => `${text("name")} 풀 ${saveVerb(isNew)}`,
  PoolRemoved: ({ text }) => `${text("name")} 풀 삭제`,
  PoolTpmPolicyChanged: ({ text }) => `${text("name")} 풀의 TPM 키 정책 설정`,
  PoolMemberChanged: ({ vm, text }) => (
    <>
      {text("member.pool")} 풀의 {vm} 가상 머신 {text("member.taken") === "true" ? "할당됨" : "사용 가능"}
    </>
  ),
  JobOrdered: ({ text }) => `작업 대기열에 추가: ${text("definition.subject")} ${jobKindText(text("definition.kind"))}`,
  JobProgressed: ({ nameOf }) => `${namedNoun(nameOf("job"), "작업")} 진행 중`,
  JobAdvanced: ({ nameOf }) => `${namedNoun(nameOf("job"), "작업")}의 한 단계 완료`,
  JobEnded: ({ text }) =>
    `작업(${text("subject")} ${jobKindText(text("kind"))}) ${text("failure") ? "실패" : "완료"}${detailSuffix(text("failure"))}`,
  AttemptBegan: ({ hostOf, nameOf }) => (
    <>
      {hostOf("attempt.host")} 호스트가 {namedNoun(nameOf("job"), "작업")} 시작
    </>
  ),
  AttemptFenced: ({ host, nameOf }) => (
    <>
      {host} 호스트의 {namedNoun(nameOf("job"), "작업")} 시도 펜싱됨
    </>
  ),
  AttemptEnded: ({ host, text, nameOf }) => (
    <>
      {host} 호스트의 {namedNoun(nameOf("job"), "작업")} 시도 {text("failure") ? "실패" : "종료"}
      {detailSuffix(text("failure"))}
    </>
  ),
  SiteBackupChanged: ({ text }) =>
    `${text("repository")} 저장소의 사이트 백업 ${text("status.requested") ? "요청" : text("status.error") ? `실패: ${text("status.error")}` : "검증"}`,
  SiteRestored: ({ text }) => `백업에서 사이트 복원(순번 ${text("seq")})`,
  SiteResumed: () => "복원된 사이트 재개",
  ReplicaChanged: ({ vm }) => <>{vm} 복제 상태 변경</>,
  ReplicaRemoved: ({ vm }) => <>{vm} 복제 중지</>,
  ClaimsChecked: ({ text }) =>
    `${text("repository")} 저장소의 장애 조치 클레임 ${text("check.error") ? `교환 실패: ${text("check.error")}` : "확인"}`,
  FailoverPointRecorded: ({ vm }) => <>{vm} 장애 조치의 복구 지점 기록</>,
  RepositoryReadabilityChanged: ({ text }) =>
    `${text("repository")} 저장소 ${text("is_readable") === "true" ? "다시 읽기 가능" : "검증 불가로 백업이 VM을 보호하지 못함"}`,
  VmFailedOver: ({ vm, text }) => (
    <>
      {vm} {text("kind").endsWith("planned") ? "이" : "다른"} 사이트로 장애 조치
    </>
  ),
  VmImportChanged: ({ text }) =>
    `${text("record.name")} 가상 머신 가져오기(${text("record.source")}): ${IMPORT_PHASES[text("record.phase")]}`,
  VmImportProgressed: ({ vm, text }) => (
    <>
      {vm} 가져오기 진행 중{text("summary") && `: ${text("summary")}`}
    </>
  ),
  VmImportRemoved: ({ text }) => `${text("name")} 가상 머신 가져오기 ${text("phase") === "moved" ? "완료" : "포기"}`,
  SiteImportRunRequested: ({ text }) => `${text("source")} 가져오기의 ${text("step")} 단계 요청(원본 사용자: ${text("source_user")})`,
  RepositoryDefined: ({ text, isNew }) => `${text("name")} 백업 저장소 ${saveVerb(isNew)}`,
  RepositoryRemoved: ({ text }) => `${text("name")} 백업 저장소 제거`,
  BackupScheduleDefined: ({ text, isNew }) => `${text("name")} 백업 일정 ${saveVerb(isNew)}`,
  BackupScheduleRemoved: ({ text }) => `${text("name")} 백업 일정 삭제`,
  BackupTaskOrdered: ({ text }) => {
    const vm = text("definition.work.backup.vm_name");
    return `백업 작업 대기열에 추가: ${text("definition.repository")} 저장소${vm ? `에 ${vm} 가상 머신 백업` : " 유지 보수"}`;
  },
  BackupTaskAdvanced: ({ nameOf }) => `${namedNoun(nameOf("backup_task"), "백업 작업")} 진행 중`,
  BackupGroupOrdered: ({ text }) => `백업 작업 대기열에 추가: ${text("definition.repository")} 저장소에 가상 머신 그룹 백업`,
  BackupGroupAdvanced: () => "그룹 백업 진행 중",
  BackupGroupHeld: () => "체크포인트를 위해 백업 그룹의 모든 가상 머신 디스크 일시 중지",
  BackupScheduleGroupingChanged: ({ text }) =>
    `${text("name")} 백업 일정의 가상 머신을 ${text("is_group") === "true" ? "그룹으로" : "개별적으로"} 백업`,
  BackupCompleted: ({ vm, text }) => (
    <>
      {text("repository")} 저장소에 {vm} 가상 머신 백업 완료
    </>
  ),
  BackupFailed: ({ vm, text }) => (
    <>
      {text("repository")} 저장소{text("vm") ? <>에 {vm} 가상 머신 백업</> : " 유지 보수"} 실패{detailSuffix(text("why"))}
    </>
  ),
  RepositoryMaintained: ({ text }) => {
    const isDamaged = text("result.damaged_backups.0") || text("result.problems.0");
    const outcome = isDamaged ? "중 손상 발견" : text("result.error") ? "실패" : "완료";
    return `${text("repository")} 저장소 유지 보수 ${outcome}${detailSuffix(text("result.problems.0") || text("result.error"))}`;
  },
  RepositoryConfigured: ({ text }) => `${text("name")} 백업 저장소 설정 변경`,
  BackupTaskOptionSet: () => "백업 작업 옵션 설정",
  BackupAnnotated: ({ text }) => `${text("repository")} 저장소의 ${text("backup").slice(0, 8)} 백업 메모 또는 보호 변경`,
  BackupsCopied: ({ text }) => `${text("repository")} 저장소로 백업 복사 ${text("error") ? `실패: ${text("error")}` : "완료"}`,
  ObjectBackupOrdered: ({ text }) => {
    const object = `${text("definition.work.backup.vm_name")} ${text("object.disk") ? "디스크" : "템플릿"}`;
    return `백업 작업 대기열에 추가: ${text("definition.repository")} 저장소에 ${object} 백업`;
  },
  ObjectBackupCompleted: ({ text }) =>
    `${text("repository")} 저장소에 ${text("name")} ${text("object.disk") ? "디스크" : "템플릿"} 백업 완료`,
  ObjectBackupFailed: ({ text }) =>
    `${text("repository")} 저장소에 ${text("name")} ${text("object.disk") ? "디스크" : "템플릿"} 백업 실패${detailSuffix(text("why"))}`,
  BackupDeleted: ({ text }) => `${text("repository")} 저장소의 ${text("backup").slice(0, 8)} 백업 삭제`,
  BackupVolumeDefined: ({ text }) => `${text("source.repository")} 저장소의 ${text("source.backup").slice(0, 8)} 백업을 디스크에 연결`,
  DrillOrdered: ({ vm }) => <>{vm} 가상 머신 복원 훈련 대기열에 추가</>,
  DrillStarted: ({ vm }) => <>{vm} 가상 머신 복원 훈련 시작</>,
  DrillPassed: ({ vm }) => <>{vm} 가상 머신 복원 훈련 성공</>,
  DrillFailed: ({ vm, text }) => (
    <>
      {vm} 가상 머신 복원 훈련 실패{detailSuffix(text("result.failure"))}
    </>
  ),
  DrillDismissed: ({ vm }) => <>{vm} 가상 머신 복원 훈련 결과 삭제</>,
};
