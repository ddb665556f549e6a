// Korean translations of API errors, by problem code. `why` is already translated.

import type { MessageCatalog } from "./event-text.ts";

const NOUNS: Readonly<Record<string, string>> = {
  Host: "호스트",
  Vm: "가상 머신",
  User: "사용자",
  Directory: "디렉터리",
  Token: "토큰",
  Cluster: "클러스터",
  DataCenter: "데이터 센터",
  Domain: "스토리지 도메인",
  Network: "네트워크",
  SecurityGroup: "보안 그룹",
  PortForward: "포트 포워딩",
  FloatingIp: "플로팅 IP",
  Disk: "디스크",
  Snapshot: "스냅샷",
  Template: "템플릿",
  Pool: "풀",
  Job: "작업",
  Repository: "저장소",
  BackupSchedule: "백업 일정",
  DeviceMapping: "장치 매핑",
  Lun: "LUN",
  BackupTask: "백업 작업",
  AffinityGroup: "선호도 그룹",
};
const noun = (name = "") => NOUNS[name] ?? name;

const RESOURCES: Readonly<Record<string, string>> = { memory: "메모리", storage: "스토리지" };

export const problemsInKorean: MessageCatalog = {
  "name-taken": (it) => `${it.name} ${noun(it.noun)}: 이미 사용 중인 이름입니다. 다른 이름을 입력하십시오.`,
  "not-found": (it) => (Object.hasOwn(it, "why") ? `찾을 수 없습니다 (${it.why}).` : `${it.name} ${noun(it.noun)}: 찾을 수 없습니다.`),
  invalid: ({ field, why }) => `잘못된 값입니다 (${field}: ${why}).`,
  forbidden: ({ why }) => `권한이 없습니다 (${why}).`,
  renamed: ({ expected, name }) =>
    `${expected}의 이름이 ${name}(으)로 바뀌어 아무것도 변경하지 않았습니다. 새로 고친 뒤 다시 선택하십시오.`,
  "wrong-password": () => "사용자 이름 또는 암호가 올바르지 않습니다.",
  "code-required": () => "인증 앱의 코드 또는 복구 코드를 입력하십시오.",
  "wrong-code": () => "코드가 올바르지 않거나 만료되었습니다. 현재 코드를 입력하고 기기의 시계를 확인하십시오.",
  "too-many-tries": () => "로그인 시도가 너무 많습니다. 잠시 뒤에 다시 시도하십시오.",
  "foreign-sign-in": () => "이 탭에서 시작한 로그인이 아닙니다. 다시 로그인하십시오.",
  "no-warehouse": () =>
    "호스트는 사용량 데이터를 1일만 보관하며, 장기 데이터를 저장하는 dwhd가 응답하지 않습니다. 호스트에서 확인하십시오: `systemctl status dwhd`",
  "vm-state": ({ name, why }) => `${name} 가상 머신의 현재 상태에서는 수행할 수 없습니다 (${why}).`,
  "host-state": ({ name, why }) => `${name} 호스트의 현재 상태에서는 수행할 수 없습니다 (${why}).`,
  "network-state": ({ name, why }) => `${name} 네트워크의 현재 상태에서는 수행할 수 없습니다 (${why}).`,
  "security-group-state": ({ name, why }) => `${name} 보안 그룹의 현재 상태에서는 수행할 수 없습니다 (${why}).`,
  "cluster-state": ({ name, why }) => `${name} 클러스터의 현재 상태에서는 수행할 수 없습니다 (${why}).`,
  "quota-exceeded": ({ name, resource, used, requested, limit }) =>
    `${name}의 ${RESOURCES[resource] ?? resource} 할당량을 초과합니다 (사용량 ${used}, 추가 요청 ${requested}, 한도 ${limit}). 사용량을 줄이거나 사이트 관리자에게 할당량 증가를 요청하십시오.`,
  "no-host-fits": ({ name, why }) => `${name} 가상 머신을 실행할 수 있는 호스트가 없습니다 (${why}).`,
  "disk-in-use": ({ path, holder }) =>
    `${path} 디스크는 ${holder} 가상 머신에서 사용 중입니다. ${holder} 가상 머신을 중지하거나 디스크를 읽기 전용 또는 공유 가능으로 설정하십시오.`,
  "mac-in-use": ({ mac, holder }) => `${mac} 주소는 ${holder} 가상 머신의 NIC에서 사용 중입니다. 다른 주소를 입력하거나 비워 두십시오.`,
  "migration-limit": ({ place, limit }) =>
    `${place}: 동시 마이그레이션은 최대 ${limit}개입니다. 진행 중인 마이그레이션이 끝난 뒤 다시 시도하십시오.`,
  "storage-state": (it) => `${it.name} ${noun(it.noun)}의 현재 상태에서는 수행할 수 없습니다 (${it.why}).`,
  "storage-failed": ({ why }) => `스토리지가 요청을 거부했거나 처리하지 못했습니다 (${why}).`,
};
