// Direct LUNs, in Korean.

import type { directLunsInEnglish } from "./luns-en.ts";

export const directLunsInKorean: typeof directLunsInEnglish = {
  title: "직접 LUN",
  register: "LUN 등록",
  empty: "직접 LUN이 없습니다. 가상 머신은 lun:WWID 경로로 LUN 전체를 디스크로 사용합니다.",
  wwidHelp: "multipath -ll 출력에 표시되는 값입니다.",
  target: "iSCSI 대상",
  targetHelp: "파이버 채널처럼 호스트에 LUN이 이미 보이면 비워 두십시오.",
  attached: "먼저 가상 머신에서 LUN을 분리하십시오.",
  deleteWarning: "등록만 삭제합니다. 데이터는 LUN에 남습니다.",
};
