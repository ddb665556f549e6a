// How the API says no, by its code.

import { reasonInKorean } from "./reasons-ko.ts";
import type { MessageWords } from "./telling.ts";

const NOUNS: Readonly<Record<string, string>> = {
  Host: "호스트",
  Vm: "가상 머신",
  User: "사용자",
  Directory: "디렉터리",
  Token: "토큰",
  Cluster: "클러스터",
  DataCenter: "데이터 센터",
  Domain: "스토리지 도메인",
  Disk: "디스크",
  Snapshot: "스냅샷",
  Template: "템플릿",
  Pool: "풀",
  Job: "작업",
  AffinityGroup: "선호도 그룹",
};
const noun = (name = "") => NOUNS[name] ?? name;

export const problemsInKorean: MessageWords = {
  "name-taken": (it) => `${it.name} ${noun(it.noun)}: 이미 있는 이름입니다. 다른 이름을 고르십시오.`,
  "not-found": (it) => `${it.name} ${noun(it.noun)}: 찾을 수 없습니다.`,
  invalid: ({ field, why }) => `허용되지 않는 값입니다 (${field}: ${why}).`,
  forbidden: ({ why }) => `권한이 없습니다 (${reasonInKorean(why)}).`,
  "wrong-password": () => "사용자 이름 또는 비밀번호가 올바르지 않습니다.",
  "too-many-tries": () => "로그인 시도가 너무 많습니다. 1분 뒤에 다시 시도하십시오.",
  "foreign-sign-in": () => "이 탭에서 시작한 로그인이 아닙니다. 다시 로그인하십시오.",
  "no-warehouse": () =>
    "호스트는 하루만 기억합니다. 더 긴 기간을 기록하는 dwhd가 응답하지 않습니다. 호스트에서 확인하십시오: `systemctl status dwhd`",
  "vm-state": ({ name, why }) => `${name} 가상 머신의 지금 상태에서는 할 수 없습니다 (${reasonInKorean(why)}).`,
  "host-state": ({ name, why }) => `${name} 호스트의 지금 상태에서는 할 수 없습니다 (${reasonInKorean(why)}).`,
  "no-host-fits": ({ name, why }) => `${name} 가상 머신을 실행할 수 있는 호스트가 없습니다 (${reasonInKorean(why)}).`,
  "disk-in-use": ({ path, holder }) =>
    `${path} 디스크를 ${holder} 가상 머신이 쓰고 있습니다. ${holder} 가상 머신을 멈추거나, 디스크를 읽기 전용 또는 공유로 설정하십시오.`,
  "mac-in-use": ({ mac, holder }) =>
    `${mac} 주소를 ${holder} 가상 머신의 네트워크 카드가 쓰고 있습니다. 다른 주소를 고르거나 비워 두십시오.`,
  "migration-limit": ({ place, limit }) => `${place}: 동시에 이동할 수 있는 가상 머신은 ${limit}개입니다. 하나가 끝날 때까지 기다리십시오.`,
  "storage-state": (it) => `${it.name} ${noun(it.noun)}의 지금 상태에서는 할 수 없습니다 (${reasonInKorean(it.why)}).`,
  "storage-failed": ({ why }) => `스토리지가 요청을 거부했거나 처리하지 못했습니다 (${why}).`,
};
