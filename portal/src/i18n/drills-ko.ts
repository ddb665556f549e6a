// Restore drills and live restores, in Korean.

import type { drillsInEnglish } from "./drills-en.ts";

export const drillsInKorean: typeof drillsInEnglish = {
  title: "복원 훈련",
  run: "복원 훈련 실행",
  runHelp: "마지막 백업을 네트워크가 없는 임시 가상 머신으로 부팅합니다. 원본 가상 머신에는 영향이 없습니다.",
  needsBackup: "테스트할 백업이 없습니다. 먼저 VM을 백업하십시오.",
  consoleText: "콘솔 텍스트",
  consoleTextHelp: "직렬 콘솔에 이 텍스트가 나타나면 훈련에 성공합니다. 비워 두면 게스트 에이전트의 응답을 기다립니다.",
  timeout: "부팅 제한 시간(초)",
  timeoutSyntax: "1에서 7200 사이의 숫자를 입력하십시오.",
  scheduleHelp: "각 가상 머신의 마지막 백업을 격리된 환경에서 정기적으로 부팅합니다. 실패하면 경보가 발생합니다.",
  interval: "훈련 간격(시간)",
  intervalSyntax: "1에서 8784 사이의 숫자를 입력하십시오. 1주는 168시간입니다.",
  phases: { preparing: "훈련 준비 중", booting: "훈련에서 백업 부팅 중", cleanup: "훈련의 임시 가상 머신 삭제 중" },
  passed: "훈련 성공",
  failed: "훈련 실패",
  result: (time, backup, seconds) => `${time} (백업 ${backup}, ${seconds}초).`,
  showScreenshot: "훈련 스크린샷 보기",
  screenshot: "훈련 종료 시점의 게스트 화면",
  cancel: "훈련 취소",
  cancelHelp: "임시 가상 머신이 삭제되고 훈련은 실패로 기록됩니다.",
  dismiss: "훈련 결과 지우기",
  dismissHelp: "결과와 경보를 지웁니다. 훈련이 설정된 일정이 있으면 가상 머신을 다시 테스트합니다.",
  live: "라이브 복원",
  liveHelp:
    "가상 머신을 즉시 시작하고 실행 중에 데이터를 복사합니다. 저장소를 읽을 수 없는 동안에는 게스트가 일시 중지됩니다. 덮어쓴 디스크는 복사가 끝날 때까지 스냅샷에 보관됩니다.",
  liveStarted: (vm) => `${vm} 가상 머신이 지금 시작됩니다. 데이터 복사가 끝날 때까지 저장소가 필요합니다.`,
  liveRestores: {
    copying: "라이브 복원으로 데이터를 복사하는 중입니다.",
    stopped: "라이브 복원이 중단되어 가상 머신이 아직 백업에 의존합니다. 복원을 재개하거나 스냅샷을 복원하십시오.",
  },
  resume: "라이브 복원 재개",
  resumeHelp: "남은 디스크를 백업에서 복사합니다. 가상 머신이 기록한 내용은 모두 유지됩니다.",
};
