import { sentences } from "./telling.ts";

const STATUSES: Record<string, string> = {
  powering_up: "켜지는 중",
  up: "실행 중",
  paused_lease: "임대가 없어 멈춤",
  paused_io: "디스크 오류로 멈춤",
  paused_user: "일시 정지",
  powering_down: "꺼지는 중",
};

const LEVELS: Record<string, string> = { enough: "충분", low: "부족", critical: "매우 부족" };
const JOBS: Record<string, string> = {
  create: "생성",
  upload: "업로드",
  adopt: "편입",
  copy: "복사",
  move: "이동",
  resize: "크기 변경",
  snapshot: "스냅샷",
  restore: "복원",
  merge: "병합",
  template: "템플릿 생성",
  clone: "복제",
  cleanup: "정리",
};

export const job = (kind: string) => JOBS[kind] ?? kind;
const because = (detail: string) => (detail === "" ? "" : `: ${detail}`);

export const eventsInKorean = sentences({
  SiteInitialised: ({ text }) => `${text("name")} 사이트 시작`,
  DataCenterCreated: ({ text }) => `${text("name")} 데이터 센터 생성`,
  ClusterCreated: ({ text }) => `${text("name")} 클러스터 생성`,
  EventsTrimmed: ({ text }) => `${text("upto")}번까지의 이벤트는 보관하지 않아도 됨`,
  FeatureLevelActivated: ({ text }) => `기능 수준 ${text("level")} 시작`,
  VoterCountChanged: ({ text }) => `투표 호스트 최대 ${text("voters")}개`,
  SiteRecovered: ({ host }) => <>{host} 호스트로 사이트 복구</>,
  ClusterMigrationPolicyChanged: () => "클러스터의 이동 설정 변경",
  FencingSwitched: ({ text }) => (text("armed") === "true" ? "격리 켬" : "격리 끔"),
  TokenCreated: ({ text }) => `토큰 ${text("token")} 생성 (${text("purpose")})`,
  TokenRevoked: ({ text }) => `토큰 ${text("token")} 취소`,
  SignedIn: ({ text }) => `브라우저로 로그인 (${text("purpose")})`,
  UserDefined: ({ text }) => `${text("user")} 사용자 설정`,
  UserRemoved: ({ text }) => `${text("user")} 사용자 제거`,
  TokenAssigned: ({ text }) => `토큰 ${text("token")}: ${text("user")} 사용자`,
  TokenCreatorRecorded: ({ text }) => `토큰 ${text("token")} 생성자: ${text("user")}`,
  DirectoryEntryChanged: ({ text }) => `${text("user")} 사용자의 디렉터리 항목 갱신: ${text("entry.name")}`,
  UserAccessRevoked: ({ text }) => `${text("user")} 사용자의 세션과 토큰 취소${because(text("reason"))}`,
  RequestFailed: ({ text }) => `${text("caller")}의 ${text("operation")} 요청 실패${because(text("reason"))}`,
  SignInFailed: ({ text }) => `${text("address")}에서 ${text("user") || "알 수 없는"} 사용자 로그인 실패${because(text("reason"))}`,
  AuditRecordsDropped: ({ text, host }) => (
    <>
      {host} 호스트에서 실패한 요청 {text("count")}건이 기록되지 않음
    </>
  ),
  RoleGranted: ({ binding }) => `역할 부여: ${binding()}`,
  RoleRevoked: ({ binding }) => `역할 회수: ${binding()}`,
  DirectoryDefined: ({ text }) => `${text("name")} 디렉터리 설정`,
  DirectoryFiltersChanged: ({ text }) => `${text("name")} 디렉터리의 필터 변경`,
  GroupMadeCaseSensitive: ({ text }) => `${text("group")} 그룹은 대소문자를 구분하여 비교`,
  DirectoryRemoved: ({ text }) => `${text("name")} 디렉터리 제거`,
  TokenUsed: ({ text, host }) => (
    <>
      토큰 {text("token")} 사용: {host} 호스트
    </>
  ),
  HostJoined: ({ host }) => <>{host} 호스트 참여</>,
  CertificateIssued: ({ host }) => <>{host} 호스트의 인증서 발급</>,
  HostReported: ({ host }) => <>{host} 호스트가 자기 정보를 알림</>,
  HostRebooted: ({ host }) => <>{host} 호스트 재부팅</>,
  HostSuspected: ({ host }) => <>{host} 호스트의 응답이 늦음</>,
  HostUnreachable: ({ host }) => <>{host} 호스트 응답 없음</>,
  HostRecovered: ({ host }) => <>{host} 호스트가 다시 응답함</>,
  HostMaintenanceRequested: ({ host }) => <>{host} 호스트 유지 보수 시작</>,
  HostActivated: ({ host }) => <>{host} 호스트 활성화</>,
  HostRemoved: ({ host }) => <>{host} 호스트 제거</>,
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
  HostProcessorReported: ({ host }) => <>{host} 호스트가 프로세서 정보를 알림</>,
  HostRenamed: ({ host, text }) => (
    <>
      {host} 호스트의 새 이름: {text("name")}
    </>
  ),
  HostAddressChanged: ({ host, text }) => (
    <>
      {host} 호스트의 새 주소: {text("address")}
    </>
  ),
  HostShutdownBegan: ({ host }) => <>{host} 호스트 종료 시작</>,
  HostFenced: ({ host }) => <>{host} 호스트 격리됨</>,
  FenceDevicesChanged: ({ host }) => <>{host} 호스트의 전원 차단 장치 변경</>,
  FenceDeviceChecked: ({ host, text }) => (
    <>
      {text("device")} 전원 차단 장치가 실행 중인 {host} 호스트를 {text("power") === "on" ? "켜짐" : "꺼짐"}으로 보고함
    </>
  ),
  FenceDeviceHealthChanged: ({ host, text }) => (
    <>
      {host} 호스트의 {text("device")} 전원 차단 장치 {text("is_failing") === "true" ? "점검 실패" : "복구됨"}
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
  HostPowerOrdered: ({ host, text }) => (
    <>
      {host} 호스트 전원 {text("action") === "on" ? "켜기" : "끄기"}
    </>
  ),
  HostPowerAnswered: ({ host }) => <>{host} 호스트의 전원 차단 장치가 응답함</>,
  HostLabelsChanged: ({ host }) => <>{host} 호스트의 레이블 변경</>,
  HostLoadReported: ({ host, text }) => (
    <>
      {host} 호스트의 부하: {text("busy") === "true" ? "높음" : "정상"}
    </>
  ),
  HostGuestsCalledBack: ({ host }) => <>{host} 호스트의 게스트가 돌아옴</>,
  HostUpgradeBegan: ({ host }) => <>{host} 호스트 업그레이드 시작</>,
  HostUpgradeEnded: ({ host, text }) => (
    <>
      {host} 호스트 업그레이드 {text("failure") ? `실패: ${text("failure")}` : "완료"}
    </>
  ),
  HostMachineReported: ({ host }) => <>{host} 호스트가 하드웨어 정보를 알림</>,
  LeaderChanged: ({ host }) => <>{host} 호스트가 리더가 됨</>,
  VmDefined: ({ vm }) => <>{vm} 가상 머신 생성</>,
  VmRenamed: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 새 이름: {text("name")}
    </>
  ),
  VmSpecChanged: ({ vm }) => <>{vm} 가상 머신 변경</>,
  VmRunStrategyChanged: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 실행 방식: {text("run_strategy")}
    </>
  ),
  VmDeleted: ({ vm }) => <>{vm} 가상 머신 삭제</>,
  VmDesiredChanged: ({ vm, choice }) => (
    <>
      {vm} 가상 머신 {choice("desired") === "Running" ? "시작" : "종료"} 요청
    </>
  ),
  VmDesiredReset: ({ vm }) => <>{vm} 가상 머신 재설정 요청</>,
  VmPlaced: ({ vm }) => <>{vm} 가상 머신의 호스트를 정함</>,
  VmPermitChanged: ({ vm }) => <>실행 중인 {vm} 가상 머신의 해제 방식 변경</>,
  VmPermitGranted: ({ vm, host }) => (
    <>
      {vm} 가상 머신은 {host} 호스트에서 실행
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
      {vm} 가상 머신 끝남{because(text("detail"))}
    </>
  ),
  VmObservedGuest: ({ vm }) => <>{vm} 가상 머신의 게스트가 자기 정보를 알림</>,
  VmDesiredPause: ({ vm, text }) => (
    <>
      {vm} 가상 머신 {text("paused") === "true" ? "일시 정지" : "계속"} 요청
    </>
  ),
  VmObservedDiskFault: ({ vm, choice }) => (
    <>
      {vm} 가상 머신의 디스크 {choice("fault") ? "오류" : "오류 해결"}
    </>
  ),
  VmDesiredDevices: ({ vm }) => <>{vm} 가상 머신의 장치 변경 요청</>,
  VmObservedDevice: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("device")} 장치 변경됨
    </>
  ),
  VmDesiredMemory: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 메모리 목표: {text("mib")} MiB
    </>
  ),
  VmSchedulingChanged: ({ vm }) => <>{vm} 가상 머신의 배치 조건 변경</>,
  VmObservedUnwell: ({ vm, text }) => (
    <>
      {vm} 가상 머신 응답 없음{because(text("detail"))}
    </>
  ),
  MigrationStarted: ({ vm, hostOf }) => (
    <>
      {vm} 가상 머신 이동 시작: {hostOf("from")} → {hostOf("to")}
    </>
  ),
  MigrationProgressed: ({ vm }) => <>{vm} 가상 머신 이동 중</>,
  MigrationCommitted: ({ vm, hostOf }) => (
    <>
      {vm} 가상 머신이 {hostOf("to")} 호스트에 도착
    </>
  ),
  MigrationAborted: ({ vm, hostOf, text }) => (
    <>
      {vm} 가상 머신은 {hostOf("from")} 호스트에 남음{because(text("detail"))}
    </>
  ),
  SuspensionStarted: ({ vm }) => <>{vm} 가상 머신 절전 시작</>,
  SuspensionCompleted: ({ vm }) => <>{vm} 가상 머신 절전됨</>,
  SuspensionAborted: ({ vm, text }) => (
    <>
      {vm} 가상 머신을 절전하지 못함{because(text("detail"))}
    </>
  ),
  SuspensionDiscarded: ({ vm }) => <>{vm} 가상 머신의 절전 메모리 버림</>,
  SpmGranted: ({ host }) => <>{host} 호스트가 스토리지를 관리함</>,
  SpmReleased: ({ host }) => <>{host} 호스트가 스토리지 관리를 그만둠</>,
  AffinityGroupDefined: () => "선호도 그룹 변경",
  AffinityGroupRemoved: () => "선호도 그룹 제거",
  ClusterSchedulingChanged: () => "클러스터의 배치 방식 변경",
  SiteUpgradeOrdered: () => "호스트 업그레이드 요청",
  WebhookDefined: ({ text }) => `${text("name")} 웹훅 설정`,
  WebhookRemoved: ({ text }) => `${text("name")} 웹훅 제거`,
  WebhookDelivered: ({ text }) => `${text("name")} 웹훅 전달 완료`,
  DomainDefined: ({ text }) => `${text("definition.name")} 스토리지 도메인 설정`,
  DomainRemoved: ({ text }) => `${text("name")} 스토리지 도메인 제거`,
  DomainObserved: ({ host, text }) => (
    <>
      {host} 호스트가 {text("name")} 스토리지 도메인에 {text("trouble") ? "접근하지 못함" : "접근함"}
      {because(text("trouble"))}
    </>
  ),
  DomainSpaceReported: ({ text }) => `${text("name")} 스토리지 도메인의 여유 공간 ${LEVELS[text("level")] ?? text("level")}`,
  DomainKeeperChanged: ({ host }) => <>{host} 호스트가 스토리지 도메인의 기록을 맡음</>,
  StaleWriteRefused: ({ host }) => <>{host} 호스트의 만료된 쓰기 거부</>,
  DiskDefined: ({ text }) => `${text("definition.name")} 디스크 설정`,
  DiskRemoved: ({ text }) => `${text("name")} 디스크 삭제`,
  VolumeDefined: () => "볼륨 설정",
  VolumeRemoved: () => "볼륨 해제",
  SnapshotDefined: ({ vm, text }) => (
    <>
      {vm} 가상 머신의 {text("definition.name")} 스냅샷 기록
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
  TemplateDefined: ({ text }) => `${text("definition.name")}@${text("definition.version")} 템플릿 설정`,
  TemplateRemoved: ({ text }) => `${text("name")} 템플릿 삭제`,
  PoolDefined: ({ text }) => `${text("name")} 풀 설정`,
  PoolRemoved: ({ text }) => `${text("name")} 풀 제거`,
  PoolMemberChanged: ({ vm, text }) => (
    <>
      {text("member.pool")} 풀의 {vm} 가상 머신 {text("member.taken") === "true" ? "할당됨" : "사용 가능"}
    </>
  ),
  JobOrdered: ({ text }) => `${text("job")}번 작업 요청: ${text("definition.subject")} ${job(text("definition.kind"))}`,
  JobProgressed: ({ text }) => `${text("job")}번 작업 진행 중`,
  JobAdvanced: ({ text }) => `${text("job")}번 작업의 한 단계 완료`,
  JobEnded: ({ text }) =>
    `${text("job")}번 작업(${text("subject")} ${job(text("kind"))}) ${text("failure") ? "실패" : "완료"}${because(text("failure"))}`,
  AttemptBegan: ({ hostOf, text }) => (
    <>
      {hostOf("attempt.host")} 호스트가 {text("attempt.job")}번 작업 시작
    </>
  ),
  AttemptFenced: ({ host, text }) => (
    <>
      {host} 호스트의 {text("job")}번 작업 시도 무효화
    </>
  ),
  AttemptEnded: ({ host, text }) => (
    <>
      {host} 호스트의 {text("job")}번 작업 시도 종료{because(text("failure"))}
    </>
  ),
});
