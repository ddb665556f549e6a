// Users, roles, directories and signing in, in Korean.

import { isBuiltInRole, type RoleBinding } from "../users.ts";
import type { usersInEnglish } from "./users-en.ts";

const site = "사이트 전체";
const roleNames = { viewer: "조회자", operator: "운영자", admin: "관리자" };
const roleName = (role: string) => (isBuiltInRole(role) ? roleNames[role] : role);
const who = ({ user, group }: RoleBinding) => user ?? `${group ?? ""} 그룹`;
function what({ vm, cluster, pool, storage, template, data_center, network, project }: RoleBinding): string {
  if (project) return `${project} 프로젝트`;
  if (data_center) return `${data_center} 데이터 센터`;
  if (network) return `${network} 네트워크`;
  if (storage) return `${storage} 스토리지 도메인`;
  if (template) return `${template} 템플릿`;
  return vm ? `${vm} 가상 머신` : cluster ? `${cluster} 클러스터` : pool ? `${pool} 풀` : site;
}

export const usersInKorean: typeof usersInEnglish = {
  site,
  roleNames,
  roleName,
  who,
  what,
  binding: (it) => [who(it), roleName(it.role), what(it)].join(" · "),
  roleMeans: { viewer: "읽기 전용", operator: "시작, 종료, 마이그레이션, 콘솔", admin: "편집 및 삭제 포함" },

  title: "사용자",
  users: "계정",
  user: "사용자",
  group: "그룹",
  holder: "사용자 또는 그룹",
  noUsers: "사용자가 없습니다. 디렉터리 사용자는 처음 로그인한 후 표시됩니다.",
  addUser: "사용자 생성",
  userName: "사용자 이름",
  nameTaken: "같은 이름의 사용자가 이미 있습니다.",
  fullName: "성명",
  localGroups: "로컬 그룹",
  groupsMean: "쉼표로 구분합니다. 첫 구성원을 추가하면 그룹이 생성됩니다.",
  maySignIn: "활성화",
  mayNotSignIn: "아니요(세션 및 토큰 폐기)",
  disabled: "비활성화됨",
  removeMeans: "사용자의 권한, 세션, 토큰도 함께 삭제됩니다. 이벤트는 로그에 유지됩니다.",
  mayComeBack: "디렉터리 사용자는 소속 그룹에 역할이 있으면 다시 로그인할 수 있습니다. 로그인을 차단하려면 사용자를 비활성화하십시오.",
  eventsOf: (name) => `${name} 사용자의 활동`,

  roles: "권한",
  role: "역할",
  noRoles: "권한이 없습니다. root와 API 토큰에는 권한이 필요하지 않습니다.",
  grantTitle: "권한 추가",
  grant: "추가",
  to: "대상",
  on: "범위",
  objectScopes: {
    project: "프로젝트",
    data_center: "데이터 센터",
    network: "네트워크",
    storage: "스토리지 도메인",
    template: "템플릿",
    pool: "풀",
  },
  objectRoleMeans: {
    project: { viewer: "리소스 조회", operator: "가상 머신 시작 및 종료 포함", admin: "리소스 생성, 편집, 삭제 포함" },
    data_center: { viewer: "클러스터 조회", operator: "가상 머신 시작 및 종료 포함", admin: "가상 머신과 스토리지 도메인 편집 포함" },
    network: { viewer: "네트워크 조회", operator: "격리된 클러스터의 NIC 연결 포함", admin: "프로필과 보안 그룹 사용 포함" },
    storage: { viewer: "디스크 목록 보기", operator: "빈 디스크 생성 포함", admin: "디스크 크기 변경, 이동, 삭제 포함" },
    template: { viewer: "버전 목록 보기", operator: "가상 머신 생성 포함", admin: "버전 삭제 포함" },
    pool: { viewer: "풀 보기", operator: "가상 머신 할당 포함", admin: "운영자와 동일" },
  },
  oneVm: "가상 머신",
  oneCluster: "클러스터(모든 가상 머신)",
  nameMeans: "예: alice(로컬), alice@corp(corp 디렉터리)",
  revoke: "제거",
  revokeTitle: "권한을 제거하시겠습니까?",
  revokeHelp: "이 권한으로 열린 페이지와 콘솔은 5초 이내에 닫힙니다.",

  directories: "디렉터리",
  directory: "디렉터리",
  noDirectories: "디렉터리가 없습니다. LDAP, Active Directory, OpenID Connect로 로그인하려면 추가하십시오.",

  signInWith: (name) => `${name} 계정으로 로그인`,
  otherMethods: "링크 또는 API 토큰 사용",
  password: "암호",
  passwordMeans: "12자 이상이어야 합니다.",
  changePassword: "암호 변경",
  oldPassword: "현재 암호",
  newPassword: "새 암호",
  confirmPassword: "암호 확인",
  differ: "암호가 일치하지 않습니다.",

  goToVm: "가상 머신으로 이동",
  myVms: "내 가상 머신",
  noneOfYours: "할당된 가상 머신이 없습니다",
  noVmsHint: (name) => `관리자가 ${name} 사용자에게 가상 머신 권한을 추가하면 여기에 표시됩니다.`,
};
