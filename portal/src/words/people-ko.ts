// Users, roles, directories and signing in, in Korean.

import type { ScopedRoleBinding, RoleBinding } from "../people.ts";
import type { peopleInEnglish } from "./people-en.ts";

const site = "사이트 전체";
const roleNames = { viewer: "조회자", operator: "운영자", admin: "관리자" };
const who = ({ user, group }: RoleBinding) => user ?? `${group ?? ""} 그룹`;
function what({ vm, cluster, pool, storage, template }: ScopedRoleBinding): string {
  if (storage) return `${storage} 스토리지 도메인`;
  if (template) return `${template} 템플릿`;
  return vm ? `${vm} 가상 머신` : cluster ? `${cluster} 클러스터` : pool ? `${pool} 풀` : site;
}

export const peopleInKorean: typeof peopleInEnglish = {
  site,
  roleNames,
  who,
  what,
  binding: (it) => [who(it), roleNames[it.role], what(it)].join(" · "),
  roleMeans: { viewer: "보기", operator: "시작, 종료, 이동, 콘솔", admin: "변경과 삭제까지" },

  title: "사용자",
  search: "사용자, 그룹, 역할, 가상 머신",
  users: "계정",
  user: "사용자",
  group: "그룹",
  noUsers: "아직 없습니다. 디렉터리의 사용자는 처음 로그인할 때 나타납니다.",
  addUser: "사용자 추가",
  userName: "사용자 이름",
  nameTaken: "이미 있는 이름입니다.",
  fullName: "성명",
  localGroups: "로컬 그룹",
  groupsMean: "쉼표로 구분합니다. 그룹은 첫 구성원과 함께 생깁니다.",
  maySignIn: "로그인 허용",
  mayNotSignIn: "아니요: 세션과 토큰을 모두 종료",
  disabled: "사용 중지됨",
  removeUser: (name) => `${name} 사용자 제거`,
  removeMeans: "역할, 세션, 토큰도 함께 사라집니다. 작업 기록은 로그에 남습니다.",
  mayComeBack: "소속 그룹에 역할이 있으면 다시 로그인할 수 있습니다. 막으려면 사용을 중지하십시오.",
  eventsOf: (name) => `${name} 사용자의 작업`,

  roles: "역할",
  role: "역할",
  noRoles: "역할을 가진 사용자나 그룹이 없습니다. root와 API 토큰에는 필요하지 않습니다.",
  giveRole: "역할 부여",
  give: "부여",
  to: "대상",
  on: "범위",
  storageScopes: { storage: "스토리지 도메인", template: "템플릿", pool: "풀" },
  storageRoleMeans: {
    storage: { viewer: "디스크 목록 보기", operator: "빈 디스크 생성까지", admin: "디스크 확장, 이동, 삭제까지" },
    template: { viewer: "버전 목록 보기", operator: "가상 머신 생성까지", admin: "버전 삭제까지" },
    pool: { viewer: "풀 보기", operator: "가상 머신 할당까지", admin: "운영자와 동일" },
  },
  oneVm: "가상 머신 하나",
  oneCluster: "클러스터의 모든 가상 머신",
  nameMeans: "로컬은 alice, corp 디렉터리는 alice@corp 형식입니다.",
  takeAway: "회수",
  takeRoleAway: "역할을 회수하시겠습니까?",
  takeAwayMeans: "이 역할로 열린 페이지와 콘솔은 5초 안에 닫힙니다.",

  directories: "디렉터리",
  directory: "디렉터리",
  noDirectories: "LDAP, Active Directory, OpenID Connect 로그인 설정: `quorate directory --help`",

  signInWith: (name) => `${name} 계정으로 로그인`,
  otherWays: "링크 또는 토큰으로 로그인",
  password: "비밀번호",
  passwordMeans: "12자 이상입니다.",
  changePassword: "비밀번호 변경",
  oldPassword: "현재 비밀번호",
  newPassword: "새 비밀번호",
  onceMore: "새 비밀번호 확인",
  differ: "두 비밀번호가 다릅니다.",

  goToVm: "가상 머신으로 이동",
  myVms: "내 가상 머신",
  noneOfYours: "아직 가상 머신이 없습니다",
  askForOne: (name) => `관리자에게 ${name} 사용자의 역할을 요청하십시오. 역할을 받으면 여기에 바로 나타납니다.`,
};
