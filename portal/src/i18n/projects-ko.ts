// Projects, in Korean.

import type { projectsInEnglish } from "./projects-en.ts";

export const projectsInKorean: typeof projectsInEnglish = {
  title: "프로젝트",
  project: "프로젝트",
  lead: "프로젝트는 호스트를 공유하면서 가상 머신, 이미지, 할당량을 따로 갖는 팀입니다.",
  current: "현재 프로젝트",
  all: "모든 프로젝트",
  create: "프로젝트 생성",
  description: "설명",
  grants: { clusters: "클러스터", domains: "스토리지 도메인", networks: "네트워크", repositories: "백업 저장소" },
  grantsHelp: "프로젝트는 여기에서 선택한 항목만 사용할 수 있습니다. 기존 가상 머신이 사용 중인 항목은 유지됩니다.",
  deleteHelp: "구성원의 역할도 제거됩니다. 프로젝트가 소유한 리소스가 없어야 합니다.",
  members: "구성원",
  addMember: "구성원 추가",
  objects: "리소스",
  assign: "이 프로젝트로 리소스 이동",
  assignHelp: "가상 머신은 디스크 및 플로팅 IP와 함께 이동합니다. 서로 사용하는 리소스는 함께 이동하세요.",
  release: "사이트로 리소스 반환",
  kind: "유형",
  kinds: {
    vm: "가상 머신",
    disk: "디스크",
    template: "템플릿",
    pool: "풀",
    network: "네트워크",
    security_group: "보안 그룹",
    backup_schedule: "백업 일정",
    floating_ip: "플로팅 IP",
  },
  noRepositories: "프로젝트에 백업 저장소가 없습니다. 사이트 관리자에게 요청하세요.",
};
