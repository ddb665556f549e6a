// The lists and pages of disks, images, templates, storage domains, clusters and projects, in Korean.

import type { objectsInEnglish } from "./objects-en.ts";

export const objectsInKorean: typeof objectsInEnglish = {
  summary: "요약",
  settings: "설정",
  capacity: "용량",
  used: "사용량",
  free: "여유 공간",
  progress: "진행률",
  usedBy: "사용 대상",
  grants: "사용 가능한 리소스",
  images: "이미지",
  isoImages: "ISO 이미지",
  diskImages: "디스크 이미지와 연결되지 않은 디스크",
  noDisks: "디스크가 없습니다. 가상 머신을 생성하면 자동으로 만들어집니다.",
  noIsoImages: "ISO 이미지가 없습니다. 가상 머신을 설치하려면 이미지를 업로드하세요.",
  noDiskImages: "디스크 이미지가 없습니다. 클라우드 이미지를 업로드하면 가상 머신을 생성할 수 있습니다.",
  noTemplates: "템플릿이 없습니다. 가상 머신 메뉴에서 “템플릿 생성”을 선택하세요.",
  uploadIncomplete: "업로드 미완료",
  notFound: (name) => `${name} 항목을 찾을 수 없습니다. 이름이 바뀌었거나 삭제되었을 수 있습니다.`,
  deleted: (name) => `${name} 항목이 삭제되었습니다.`,
};
