// Image sources, in Korean.

import type { imageSourcesInEnglish } from "./image-sources-en.ts";

export const imageSourcesInKorean: typeof imageSourcesInEnglish = {
  title: "이미지 소스",
  create: "이미지 소스 생성",
  empty: "이미지 소스가 없습니다. 이미지 소스는 URL에서 이미지를 다운로드하고 최신 상태로 유지합니다.",
  nameHelp: "최신 버전의 디스크가 이 이름을 사용합니다.",
  urlHelp: "호스트가 다운로드합니다. 자격 증명과 쿼리는 표시하지 않습니다.",
  checksumUrl: "체크섬 URL",
  checksumUrlHelp: "SHA512SUMS 같은 목록입니다. 지정하지 않으면 이미지를 검증하지 않습니다.",
  keep: "보관할 버전 수",
  keepHelp: "더 오래된 버전은 사용하는 곳이 없으면 삭제합니다.",
  version: "버전",
  checked: "마지막 확인",
  refreshing: "갱신 중",
  upToDate: "최신 상태",
  refresh: "지금 갱신",
  refreshHelp: "이미지가 변경되었으면 다운로드합니다. 기존 가상 머신에는 영향이 없습니다.",
  deleteWarning: "이미지를 더 이상 갱신하지 않습니다. 각 버전은 디스크로 남습니다.",
};
