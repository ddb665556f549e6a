// Storage, in Korean.

import { job } from "./events-ko.tsx";
import type { storageInEnglish } from "./storage-en.ts";

const STATUSES: Record<string, string> = {
  Uninitialized: "준비 중",
  Active: "활성",
  Inactive: "비활성",
  Maintenance: "유지 보수",
  Detaching: "분리 중",
  Detached: "분리됨",
  Locked: "잠김",
  Illegal: "불완전",
  waiting: "대기 중",
  running: "진행 중",
  failed: "실패",
};

export const storageInKorean: typeof storageInEnglish = {
  title: "스토리지",
  domains: "도메인",
  domain: "도메인",
  noDomains: "아직 없습니다. 첫 디스크를 만들면 로컬 도메인이 생깁니다.",
  addDomain: "도메인 추가",
  kind: "종류",
  local: "이 호스트의 디렉터리",
  shared: "모든 호스트가 마운트한 디렉터리",
  path: "경로",
  maintenanceMeans: "활성화할 때까지 게스트와 작업이 쓰지 않습니다.",
  disks: "디스크",
  search: "디스크, 도메인, 가상 머신",
  createDisk: "디스크 만들기",
  size: "크기",
  resize: "크기 변경",
  lost: "담긴 내용은 영구히 사라집니다.",
  upload: "이미지 업로드",
  resume: "업로드 계속",
  file: "파일",
  format: "형식",
  uploadMeans: "이 창을 열어 두십시오. 중단되면 디스크 메뉴에서 같은 파일로 계속하십시오. 파일은 크기만 비교합니다.",
  otherFile: "디스크가 기다리는 파일과 크기가 다릅니다.",
  templates: "템플릿",
  makeTemplate: "템플릿 만들기",
  jobs: "작업",
  cancelJob: "작업 취소",
  cancelMeans: "일부만 만들어진 것은 제거됩니다.",
  snapshots: "스냅샷",
  take: "스냅샷 만들기",
  restore: "복원",
  restoreMeans: "마지막 스냅샷 이후에 쓴 내용은 사라집니다. 스냅샷은 모두 남습니다.",
  status: (status) => STATUSES[status] ?? status,
  job,
};
